package diagnosis

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

func byName(nodes []corev1.Node) map[string]*corev1.Node {
	all := map[string]*corev1.Node{}
	for i := range nodes {
		all[nodes[i].Name] = &nodes[i]
	}
	return all
}

// readiness returns the condition Ready of a node, which may be nil.
func readiness(n *corev1.Node) corev1.NodeCondition {
	if n == nil {
		return corev1.NodeCondition{}
	}
	if i := slices.IndexFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady }); i >= 0 {
		return n.Status.Conditions[i]
	}
	return corev1.NodeCondition{LastTransitionTime: n.CreationTimestamp}
}

func isReady(n *corev1.Node) bool { return readiness(n).Status == corev1.ConditionTrue }

// ofNode returns the problems of a node. This machine knows its own better than its Node does.
func (v view) ofNode(n *corev1.Node) problem.List {
	switch {
	case n.Name == v.own && !isReady(n):
		return nil
	case n.Name == v.own:
		return pressures(n)
	case !isReady(n):
		return problem.List{problem.NodeDown.New("Node "+n.Name, "it is not Ready").From(readiness(n).LastTransitionTime.Time).
			WithRemedy("Switch it on, and check its network. If it is gone for good, see `cairnctl help dead-machine`, and run `kubectl delete node %s`.", n.Name)}
	}
	return append(pressures(n), reportedBy(n)...)
}

// pressures returns what a node is so short of that it evicts pods. Such a node is still Ready.
func pressures(node *corev1.Node) (all problem.List) {
	lacking := map[corev1.NodeConditionType]string{
		corev1.NodeDiskPressure: "disk space or inodes", corev1.NodeMemoryPressure: "memory", corev1.NodePIDPressure: "process IDs",
	}
	for _, c := range node.Status.Conditions {
		if what := lacking[c.Type]; what != "" && c.Status == corev1.ConditionTrue {
			all = append(all, problem.NodePressure.New("Node "+node.Name, "it is short of %s (%s), so it evicts pods and starts no new ones", what, c.Type).
				From(c.LastTransitionTime.Time))
		}
	}
	return all
}

// reportedBy returns what another machine says of itself. Its volumes keep pods from running, so their problems stay errors. The others
// are warnings here.
//
// A thief of that machine chooses the texts, so each says who has reported it, and is cut.
func reportedBy(n *corev1.Node) (all problem.List) {
	var said problem.List
	_ = json.Unmarshal([]byte(n.Annotations[status.ProblemsAnnotation]), &said) // a healthy machine has none
	for _, p := range said[:min(len(said), status.MaxReported)] {
		if !p.Code.WellFormed() {
			continue
		}
		shown := p.Code.New("Node "+n.Name, "%.500s", p.Summary()).WithRemedy("On %s: %.500s", n.Name, p.Remedy).From(p.Since)
		if p.Code.Layer() != problem.Volumes {
			shown.Severity = problem.Warning
		}
		all = append(all, shown)
	}
	return all
}
