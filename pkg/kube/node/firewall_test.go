package node

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestFirewallRules(t *testing.T) {
	clusterNode := func(name, address, share string) *corev1.Node {
		return &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"flannel.alpha.coreos.com/public-ip": address}},
			Spec:       corev1.NodeSpec{PodCIDRs: []string{share}},
			Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{
				{Type: corev1.NodeInternalIP, Address: address}, {Type: corev1.NodeInternalIP, Address: "2001:db8::9"}, {Type: corev1.NodeHostName, Address: name},
			}},
		}
	}
	behindNAT := clusterNode("shop-3", "192.0.2.9", "10.42.3.0/24")
	behindNAT.Annotations["flannel.alpha.coreos.com/public-ip"] = "198.51.100.9"
	nodes := []any{clusterNode("shop-1", "192.0.2.7", "10.42.1.0/24"), behindNAT, clusterNode("shop-2", "192.0.2.8", "10.42.2.0/24")}

	pod := func(own bool, phase corev1.PodPhase, ports ...corev1.ContainerPort) *corev1.Pod {
		return &corev1.Pod{
			Spec: corev1.PodSpec{HostNetwork: own, Containers: []corev1.Container{{}, {Ports: ports}}}, Status: corev1.PodStatus{Phase: phase},
		}
	}
	pods := []any{
		pod(true, corev1.PodRunning, corev1.ContainerPort{ContainerPort: 8123, Protocol: corev1.ProtocolTCP}, corev1.ContainerPort{ContainerPort: 5353, Protocol: corev1.ProtocolUDP}),
		pod(true, corev1.PodRunning, corev1.ContainerPort{ContainerPort: 8123, Protocol: corev1.ProtocolTCP}),
		pod(true, corev1.PodFailed, corev1.ContainerPort{ContainerPort: 81, Protocol: corev1.ProtocolTCP}),
		pod(false, corev1.PodRunning, corev1.ContainerPort{ContainerPort: 82, Protocol: corev1.ProtocolTCP}),
	}
	n := testNode() // shop-1
	n.Firewall.Open = []string{"tcp/9100"}
	for backend, want := range map[string][]string{
		"vxlan":   {"192.0.2.8/32", "192.0.2.9/32", "198.51.100.9/32", "2001:db8::9/128"},
		"none":    {"10.42.0.0/16", "192.0.2.8/32", "192.0.2.9/32", "198.51.100.9/32", "2001:db8::9/128"},
		"host-gw": {"10.42.2.0/24", "10.42.3.0/24", "192.0.2.8/32", "192.0.2.9/32", "198.51.100.9/32", "2001:db8::9/128"},
	} {
		n.Settings.Flannel = backend
		rules := n.firewallRules(nodes, pods)
		if d := cmp.Diff(want, stringsOf(rules.Members)); d != "" {
			t.Errorf("members with %s (-want +got):\n%s", backend, d)
		}
		if d := cmp.Diff([]string{"tcp/8123", "tcp/9100", "udp/5353"}, rules.Open); d != "" {
			t.Errorf("open (-want +got):\n%s", d)
		}
		if d := cmp.Diff([]string{"10.43.0.0/16"}, stringsOf(rules.Services)); d != "" {
			t.Errorf("Services (-want +got):\n%s", d)
		}
	}
}

func stringsOf(all []netip.Prefix) []string {
	var texts []string
	for _, p := range all {
		texts = append(texts, p.String())
	}
	return texts
}
