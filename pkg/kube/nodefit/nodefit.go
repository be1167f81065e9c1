// Package nodefit tells beforehand whether the scheduler could give a node a pod.
package nodefit

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	nodeutil "k8s.io/component-helpers/node/util"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
)

// IsReady reports whether a Node is Ready.
func IsReady(node *corev1.Node) bool {
	_, ready := nodeutil.GetNodeCondition(&node.Status, corev1.NodeReady)
	return ready != nil && ready.Status == corev1.ConditionTrue
}

// Obstacle returns why the scheduler would not give a node these pods, or "". It does not count resources, or look at other pods.
func Obstacle(node *corev1.Node, pods ...*corev1.Pod) string {
	if !IsReady(node) {
		return node.Name + " is not Ready"
	}
	if node.Spec.Unschedulable {
		return node.Name + " is cordoned"
	}
	repels := func(t *corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }
	for _, p := range pods {
		if selected, _ := nodeaffinity.GetRequiredNodeAffinity(p).Match(node); !selected { // a wrong selector selects nothing
			return fmt.Sprintf("the nodeSelector or the affinity of the pod %s/%s excludes %s", p.Namespace, p.Name, node.Name)
		}
		if taint, found := scheduling.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, p.Spec.Tolerations, repels, true); found {
			return fmt.Sprintf("the pod %s/%s does not tolerate the taint %s of %s", p.Namespace, p.Name, taint.Key, node.Name)
		}
	}
	return ""
}
