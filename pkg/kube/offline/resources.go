package offline

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// resource is a resource of Kubernetes, as its URLs name it.
type resource string

const (
	nodes          resource = "nodes"
	namespaces     resource = "namespaces"
	pods           resource = "pods"
	services       resource = "services"
	configMaps     resource = "configmaps"
	secrets        resource = "secrets"
	claims         resource = "persistentvolumeclaims"
	volumes        resource = "persistentvolumes"
	endpointSlices resource = "endpointslices"
	serviceCIDRs   resource = "servicecidrs"
	policies       resource = "networkpolicies"
	runtimeClasses resource = "runtimeclasses"
	csiDrivers     resource = "csidrivers"
)

// kinds has the kind of each resource that a record may hold.
var kinds = map[resource]schema.GroupVersionKind{
	nodes:          corev1.SchemeGroupVersion.WithKind("Node"),
	namespaces:     corev1.SchemeGroupVersion.WithKind("Namespace"),
	pods:           corev1.SchemeGroupVersion.WithKind("Pod"),
	services:       corev1.SchemeGroupVersion.WithKind("Service"),
	configMaps:     corev1.SchemeGroupVersion.WithKind("ConfigMap"),
	secrets:        corev1.SchemeGroupVersion.WithKind("Secret"),
	claims:         corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim"),
	volumes:        corev1.SchemeGroupVersion.WithKind("PersistentVolume"),
	endpointSlices: discoveryv1.SchemeGroupVersion.WithKind("EndpointSlice"),
	serviceCIDRs:   networkingv1.SchemeGroupVersion.WithKind("ServiceCIDR"),
	policies:       networkingv1.SchemeGroupVersion.WithKind("NetworkPolicy"),
	runtimeClasses: nodev1.SchemeGroupVersion.WithKind("RuntimeClass"),
	csiDrivers:     storagev1.SchemeGroupVersion.WithKind("CSIDriver"),
}

// client returns the client of the resource's API group.
func (r resource) client(c kubernetes.Interface) rest.Interface {
	switch kinds[r].Group {
	case discoveryv1.GroupName:
		return c.DiscoveryV1().RESTClient()
	case networkingv1.GroupName:
		return c.NetworkingV1().RESTClient()
	case nodev1.GroupName:
		return c.NodeV1().RESTClient()
	case storagev1.GroupName:
		return c.StorageV1().RESTClient()
	}
	return c.CoreV1().RESTClient()
}

// object is any object of Kubernetes.
type object interface {
	runtime.Object
	metav1.Object
}

// encode returns what a record keeps of an object that answers q. It leaves out all that changes while a cluster idles, and changes o.
func encode(q query, o object) (json.RawMessage, error) {
	o.GetObjectKind().SetGroupVersionKind(kinds[q.Resource])
	o.SetResourceVersion("")
	o.SetManagedFields(nil)
	o.SetGeneration(0)
	switch o := o.(type) {
	case *corev1.Pod:
		trimPod(o, q.Fields != "")
	case *corev1.Node:
		trimNode(o)
	case *corev1.PersistentVolume: // the kubelet reads a group's ID from an annotation
	default:
		o.SetAnnotations(nil)
	}
	return json.Marshal(o)
}

// trimPod keeps of another node's pod only what NetworkPolicies need.
func trimPod(p *corev1.Pod, own bool) {
	p.Status = corev1.PodStatus{
		Phase: p.Status.Phase, PodIP: p.Status.PodIP, PodIPs: p.Status.PodIPs, StartTime: p.Status.StartTime, QOSClass: p.Status.QOSClass,
	}
	if own {
		return
	}
	ports := corev1.Container{}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		ports.Ports = append(ports.Ports, c.Ports...)
	}
	p.ObjectMeta = metav1.ObjectMeta{Name: p.Name, Namespace: p.Namespace, UID: p.UID, Labels: p.Labels}
	p.Spec = corev1.PodSpec{NodeName: p.Spec.NodeName, HostNetwork: p.Spec.HostNetwork, Containers: []corev1.Container{ports}}
}

func trimNode(n *corev1.Node) {
	maps.DeleteFunc(n.Annotations, func(key, _ string) bool { return !strings.HasPrefix(key, "flannel.alpha.coreos.com/") })
	// These taints describe a state that will be over. For some of them the kubelet would reject pods.
	n.Spec.Taints = slices.DeleteFunc(n.Spec.Taints, func(t corev1.Taint) bool { return strings.HasPrefix(t.Key, "node.kubernetes.io/") })
	var ready []corev1.NodeCondition
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			ready = append(ready, corev1.NodeCondition{Type: c.Type, Status: c.Status})
		}
	}
	n.Status = corev1.NodeStatus{
		Capacity: n.Status.Capacity, Allocatable: n.Status.Allocatable, Addresses: n.Status.Addresses, Conditions: ready,
		DeclaredFeatures: n.Status.DeclaredFeatures,
	}
}
