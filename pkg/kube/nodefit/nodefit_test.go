package nodefit

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestObstacle(t *testing.T) {
	const ready = `status: {conditions: [{type: Ready, status: "True"}]}`
	for _, tt := range []struct{ node, pod, want string }{
		{ready, "", ""},
		{"", "", "till is not Ready"},
		{ready + ", spec: {unschedulable: true}", "", "till is cordoned"},
		{ready, "nodeSelector: {disk: ssd}", "the nodeSelector or the affinity of the pod shop/db excludes till"},
		{ready + ", spec: {taints: [{key: role, effect: NoSchedule}]}", "", "the pod shop/db does not tolerate the taint role of till"},
		{ready + ", spec: {taints: [{key: role, effect: NoSchedule}]}", "tolerations: [{key: role, operator: Exists}]", ""},
		{ready + ", spec: {taints: [{key: role, effect: PreferNoSchedule}]}", "", ""},
	} {
		var node corev1.Node
		var pod corev1.Pod
		for text, into := range map[string]any{
			"{metadata: {name: till}, " + tt.node + "}": &node, "{metadata: {name: db, namespace: shop}, spec: {" + tt.pod + "}}": &pod,
		} {
			if err := yaml.UnmarshalStrict([]byte(text), into); err != nil {
				t.Fatal(err)
			}
		}
		if got := Obstacle(&node, &pod); got != tt.want {
			t.Errorf("Obstacle({%s}, {%s}) = %q; want %q", tt.node, tt.pod, got, tt.want)
		}
	}
}
