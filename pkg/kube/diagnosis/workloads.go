package diagnosis

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"
)

// workload is pods that stand in for each other.
type workload struct {
	kind, namespace, name string
	wanted                int       // how many pods should serve
	changed               time.Time // when it was made, or last became available or unavailable
	pods                  []*corev1.Pod
}

func (w *workload) String() string { return w.kind + " " + w.namespace + "/" + w.name }

func newWorkload(kind string, m metav1.ObjectMeta, wanted int32) *workload {
	if m.DeletionTimestamp != nil {
		wanted = 0
	}
	return &workload{kind: kind, namespace: m.Namespace, name: m.Name, wanted: int(wanted), changed: m.CreationTimestamp.Time}
}

func listControllers(ctx context.Context, client kubernetes.Interface) (map[types.UID]*workload, error) {
	apps := client.AppsV1()
	deployments, deploymentsErr := apps.Deployments("").List(ctx, cached)
	replicaSets, replicaSetsErr := apps.ReplicaSets("").List(ctx, cached)
	statefulSets, statefulSetsErr := apps.StatefulSets("").List(ctx, cached)
	daemonSets, daemonSetsErr := apps.DaemonSets("").List(ctx, cached)
	legacy, legacyErr := client.CoreV1().ReplicationControllers("").List(ctx, cached)
	if err := cmp.Or(deploymentsErr, replicaSetsErr, statefulSetsErr, daemonSetsErr, legacyErr); err != nil {
		return nil, err
	}
	all := controllersOf(deployments.Items, replicaSets.Items, statefulSets.Items, daemonSets.Items)
	for _, c := range legacy.Items {
		all[c.UID] = newWorkload("ReplicationController", c.ObjectMeta, ptr.Deref(c.Spec.Replicas, 1))
	}
	return all, nil
}

// controllersOf returns view.controllers.
func controllersOf(deployments []appsv1.Deployment, replicaSets []appsv1.ReplicaSet, statefulSets []appsv1.StatefulSet, daemonSets []appsv1.DaemonSet) map[types.UID]*workload {
	all := map[types.UID]*workload{}
	for _, d := range deployments {
		w := newWorkload("Deployment", d.ObjectMeta, ptr.Deref(d.Spec.Replicas, 1))
		for _, c := range d.Status.Conditions {
			if c.Type == appsv1.DeploymentAvailable {
				w.changed = c.LastTransitionTime.Time
			}
		}
		all[d.UID] = w
	}
	for _, s := range replicaSets {
		if owner := metav1.GetControllerOf(&s); owner == nil || owner.Kind != "Deployment" {
			all[s.UID] = newWorkload("ReplicaSet", s.ObjectMeta, ptr.Deref(s.Spec.Replicas, 1))
		} else if deployment := all[owner.UID]; deployment != nil {
			all[s.UID] = deployment
		}
	}
	for _, s := range statefulSets {
		all[s.UID] = newWorkload("StatefulSet", s.ObjectMeta, ptr.Deref(s.Spec.Replicas, 1))
	}
	for _, s := range daemonSets {
		all[s.UID] = newWorkload(daemonSet, s.ObjectMeta, s.Status.DesiredNumberScheduled)
	}
	return all
}

const daemonSet = "DaemonSet"

// workloads sorts all pods into workloads, those of kube-system first: others may need them. The pods of a controller that is not known
// here, such as an operator, count as wanted for as long as they exist.
func (v view) workloads() []*workload {
	all := map[types.UID]*workload{}
	maps.Copy(all, v.controllers)
	slices.SortFunc(v.pods, func(a, b corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
	for i := range v.pods {
		pod := &v.pods[i]
		owner := metav1.GetControllerOf(pod)
		if owner == nil || owner.Kind == "Node" { // a Node owns its static pods
			owner = &metav1.OwnerReference{Kind: "Pod", Name: pod.Name, UID: pod.UID}
		}
		w := all[owner.UID]
		if w == nil {
			w = &workload{kind: owner.Kind, namespace: pod.Namespace, name: owner.Name}
			all[owner.UID] = w
		}
		switch known := v.controllers[owner.UID] != nil; {
		case v.restsWithNode(pod):
			if known {
				w.wanted--
			}
			continue
		case !known && v.shouldServe(pod):
			w.wanted++
		}
		w.pods = append(w.pods, pod)
	}
	order := func(w *workload) string {
		if w.namespace == metav1.NamespaceSystem {
			return " " + w.name + " " + w.kind
		}
		return w.namespace + " " + w.name + " " + w.kind
	}
	return slices.Compact(slices.SortedFunc(maps.Values(all), func(a, b *workload) int { return strings.Compare(order(a), order(b)) }))
}

// restsWithNode reports whether a pod exists only for a node that is off. Nobody misses it then.
func (v view) restsWithNode(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOf(pod)
	perNode := owner != nil && (owner.Kind == "Node" || owner.Kind == daemonSet)
	return perNode && v.isOnDeadNode(pod)
}

// shouldServe reports whether a pod is meant to run for ever, and nobody has ended it. Kubernetes deletes the pods of a dead node by itself.
func (v view) shouldServe(pod *corev1.Pod) bool {
	deletedByOwner := pod.DeletionTimestamp != nil && !v.isOnDeadNode(pod)
	replaced := hasEnded(pod) && metav1.GetControllerOf(pod) != nil
	return pod.Spec.RestartPolicy == corev1.RestartPolicyAlways && !deletedByOwner && !replaced
}

func (v view) isOnDeadNode(pod *corev1.Pod) bool {
	return pod.Spec.NodeName != "" && !isReady(v.nodes[pod.Spec.NodeName])
}
