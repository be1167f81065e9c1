package lockout

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/cairn-os/cairn/pkg/cluster/pki"
)

// exempt reports whether a request writes one of the control plane's own records, or a node's heartbeat.
func exempt(a admission.Attributes) bool {
	who := a.GetUserInfo()
	if who == nil {
		return false
	}
	master := slices.Contains(who.GetGroups(), user.SystemPrivilegedGroup)
	switch {
	case who.GetName() == user.APIServerUser:
		return master
	case who.GetName() == pki.ControlUser: // which also applies the owner's manifests and charts
		return master && ofCairn(a)
	case who.GetName() == user.KubeControllerManager: // each controller needs an account and a token
		return resourceOf(a) == "serviceaccounts" && a.GetNamespace() == metav1.NamespaceSystem
	case slices.Contains(who.GetGroups(), user.NodesGroup):
		return resourceOf(a) == "leases.coordination.k8s.io" && a.GetNamespace() == corev1.NamespaceNodeLease
	}
	return false
}

// ofCairn reports whether the object of a request is one that Cairn keeps for itself.
func ofCairn(a admission.Attributes) bool {
	name := a.GetName()
	switch resourceOf(a) {
	case "namespaces":
		return name == metav1.NamespaceSystem
	case "secrets", "configmaps", "leases.coordination.k8s.io":
		return a.GetNamespace() == metav1.NamespaceSystem && strings.HasPrefix(name, "cairn-")
	case "roles.rbac.authorization.k8s.io", "rolebindings.rbac.authorization.k8s.io":
		return a.GetNamespace() == metav1.NamespaceSystem && strings.HasPrefix(name, "cairn:")
	case "clusterroles.rbac.authorization.k8s.io", "clusterrolebindings.rbac.authorization.k8s.io":
		return strings.HasPrefix(name, "cairn:")
	case "customresourcedefinitions.apiextensions.k8s.io":
		return name == "addons.k3s.cattle.io" || strings.HasSuffix(name, ".cairn-os.io")
	}
	return false
}

// essential reports whether nodes and existing pods need a request in order to run again. None of these makes a pod.
func essential(a admission.Attributes) bool {
	who, resource := a.GetUserInfo(), resourceOf(a)
	if who == nil || createsPod(a) {
		return false
	}
	if who.GetName() == user.KubeScheduler || slices.Contains(who.GetGroups(), user.NodesGroup) {
		return true
	}
	deletesPod := resource == "pods" && a.GetOperation() == admission.Delete
	if who.GetName() == pki.ControlUser {
		return resource == "nodes" || resource == "certificatesigningrequests.certificates.k8s.io" || a.GetSubresource() == "status" || deletesPod
	}
	switch controllerOf(a) {
	case "endpoint-controller", "endpointslice-controller", "endpointslicemirroring-controller", "node-controller", "pod-garbage-collector",
		"certificate-controller", "root-ca-cert-publisher", "service-account-controller":
		return true
	}
	return ownsPods(a) && (deletesPod || a.GetSubresource() == "status")
}

// serves reports whether a request is a controller's, and creates a pod that a Service selects.
func serves(a admission.Attributes, s *corev1.Service) bool {
	pod, ok := a.GetObject().(*core.Pod)
	if !ok || !createsPod(a) || !ownsPods(a) || a.GetNamespace() != s.Namespace || len(s.Spec.Selector) == 0 {
		return false
	}
	return labels.SelectorFromSet(s.Spec.Selector).Matches(labels.Set(pod.Labels))
}

func createsPod(a admission.Attributes) bool {
	return resourceOf(a) == "pods" && a.GetSubresource() == "" && a.GetOperation() == admission.Create
}

// ownsPods reports whether a request comes from a controller that keeps pods running.
func ownsPods(a admission.Attributes) bool {
	return slices.Contains([]string{"deployment-controller", "replicaset-controller", "daemon-set-controller", "statefulset-controller"}, controllerOf(a))
}

// controllerOf returns the name of the service account in kube-system that sent a request, or "".
func controllerOf(a admission.Attributes) string {
	if a.GetUserInfo() == nil {
		return ""
	}
	namespace, name, err := serviceaccount.SplitUsername(a.GetUserInfo().GetName())
	if err != nil || namespace != metav1.NamespaceSystem {
		return ""
	}
	return name
}

func resourceOf(a admission.Attributes) string { return a.GetResource().GroupResource().String() }
