package ingress

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// nodesOf makes a Node of each word: "agent", "server", or a server's taint as KEY:EFFECT.
func nodesOf(words string) (nodes []*corev1.Node) {
	for word := range strings.FieldsSeq(words) {
		node := &corev1.Node{}
		if word != "agent" {
			node.Labels = map[string]string{serverLabel: "true"}
		}
		if key, effect, tainted := strings.Cut(word, ":"); tainted {
			node.Spec.Taints = []corev1.Taint{{Key: key, Effect: corev1.TaintEffect(effect)}}
		}
		nodes = append(nodes, node)
	}
	return nodes
}

func placed(t *testing.T, nodes, text string) tree {
	t.Helper()
	var config tree
	if err := yaml.Unmarshal([]byte(text), &config); err != nil {
		t.Fatal(err)
	}
	values, _, err := translate(testDir(t), config, nodesOf(nodes))
	if err != nil {
		t.Fatal(err)
	}
	return values
}

// placement gives the replicas, the affinities, maxUnavailable/maxSurge of an update, and whether there is a PodDisruptionBudget.
func placement(values tree) string {
	text := scalar(at(values, "deployment.replicas"))
	if cmp.Equal(at(values, "affinity.nodeAffinity"), any(onServers())) {
		text += " on servers"
	}
	if at(values, "affinity.podAntiAffinity") != nil {
		text += " apart"
	}
	update := mapAt(values, "updateStrategy.rollingUpdate")
	text += fmt.Sprintf(", %v/%v", update["maxUnavailable"], update["maxSurge"])
	if at(values, "podDisruptionBudget.enabled") == true {
		text += ", budget"
	}
	return text
}

func TestPlace(t *testing.T) {
	const (
		three           = "server server server agent"
		one, two, alone = "1 on servers apart, 0/1", "2 on servers apart, 1/1, budget", "1 on servers, 0/1"
	)
	for _, tt := range []struct{ nodes, config, want string }{
		{"", "", one},
		{"server agent agent", "", one},
		{"server server", "", two},
		{three, "", two},
		{"server node.kubernetes.io/unreachable:NoExecute", "", two},
		{"server node.kubernetes.io/unschedulable:NoSchedule", "", two},
		{"server " + serverLabel + ":NoSchedule", "", two},
		{"server slow:PreferNoSchedule", "", two},
		{"server office:NoSchedule", "", one},
		{"server office:NoSchedule", "tolerations: [{key: office, operator: Exists}]", two},
		{three, "tolerations: [7]", two},

		{three, "deployment: {replicas: null}", two},
		{three, "deployment: {replicas: many}", two},
		{three, "deployment: {replicas: 1}", alone},
		{three, "deployment: {replicas: 0}", "0 on servers, 0/1"},
		{"server", "deployment: {replicas: 3}", "3 on servers, 0/1"},
		{three, "autoscaling: {enabled: true}", alone},
		{three, "deployment: {kind: DaemonSet}", "1, 0/1"},
		{three, "nodeSelector: {door: front}", "1, 0/1"},
		{three, "affinity: {nodeAffinity: {}}", "1, 0/1"},
		{three, "topologySpreadConstraints: [{maxSkew: 1}]", "1, 0/1"},
		{three, "podDisruptionBudget: {enabled: false}", "2 on servers apart, 1/1"},
		{three, "rollingUpdate: {maxUnavailable: 0, maxSurge: 2}", "2 on servers apart, 0/2, budget"},

		{three, "hostNetwork: true", "2 on servers apart, 1/0, budget"},
		{"server", "ports: {web: {hostPort: 80}}", "1 on servers apart, 1/0"},
		{"server", "ports: {web: {hostPort: 0}}", one},
		{three, "{hostNetwork: true, deployment: {replicas: 4}}", "4, 1/0"},

		{three, "persistence: {enabled: true}", alone},
		{three, "certResolvers: {le: {tlsChallenge: {}}}", alone},
		{three, "additionalArguments: [--certificatesresolvers.le.acme.tlschallenge]", alone},
		{three, "deployment: {additionalVolumes: [{name: a, persistentVolumeClaim: {claimName: a}}]}", alone},
		{three, "deployment: {additionalVolumes: [{name: a, hostPath: {path: /a}}]}", alone},
		{three, "deployment: {additionalVolumes: [{name: a, emptyDir: {}}]}", two},
	} {
		if got := placement(placed(t, tt.nodes, tt.config)); got != tt.want {
			t.Errorf("%q with the nodes %q gives %q; want %q", tt.config, tt.nodes, got, tt.want)
		}
	}
}

// A change of any other value would replace the pod that serves.
func TestSecondServerOnlyScales(t *testing.T) {
	podValues := func(nodes string) tree {
		values := without(placed(t, nodes, ""), "updateStrategy", "podDisruptionBudget")
		delete(mapAt(values, "deployment"), "replicas")
		return values
	}
	if diff := cmp.Diff(podValues("server"), podValues("server server")); diff != "" {
		t.Errorf("a second server changes the pods:\n%s", diff)
	}
}
