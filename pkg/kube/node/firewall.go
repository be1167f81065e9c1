package node

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	informers "k8s.io/client-go/informers/core/v1"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/kube/podnet"
	"github.com/cairn-os/cairn/pkg/linux/nft"
)

// firewallPause is how long after a failure the rules are loaded again.
const firewallPause = time.Minute

// keepFirewall opens the machine to the cluster's other machines, and the ports that pods in the machine's own network declare. It
// follows both until ctx ends. The rules stay then.
func (n *node) keepFirewall(ctx context.Context) error {
	own := fields.OneTermEqualSelector("spec.nodeName", n.Name).String()
	nodes := informers.NewNodeInformer(n.network, 0, nil)
	pods := informers.NewFilteredPodInformer(n.network, metav1.NamespaceAll, 0, nil, func(o *metav1.ListOptions) { o.FieldSelector = own })
	changed, err := changes.Start(ctx, nodes, pods)
	if err != nil {
		return err
	}
	loaded, said := "", ""
	for more := true; more; more = changed.Wait(ctx, firewallPause) {
		rules := n.firewallRules(nodes.GetStore().List(), pods.GetStore().List())
		text := rules.String()
		if text == loaded {
			continue
		}
		if err := nft.Load(ctx, text); err == nil {
			n.log.Info("firewall loaded", "members", rules.Members, "open", rules.Open)
			loaded, said = text, ""
		} else if err.Error() != said {
			n.log.Error("the firewall stays as it was", "error", err)
			said = err.Error()
		}
	}
	return nil
}

// firewallRules returns the rules for the cluster's Nodes and this machine's pods.
func (n *node) firewallRules(nodes, pods []any) firewall.Rules {
	rules := firewall.Rules{Role: n.Role, Flannel: n.Settings.Flannel, Services: n.Settings.ServiceCIDRs, Own: n.addresses}
	for _, object := range nodes {
		other, ok := object.(*corev1.Node)
		if !ok || other.Name == n.Name {
			continue
		}
		sources := podnet.Sources(other, n.Settings.Flannel)
		rules.Members = append(rules.Members, sources...)
		if slices.ContainsFunc(other.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		}) {
			rules.Ready = append(rules.Ready, sources...)
		}
	}
	if n.Settings.Flannel == "none" { // Calico and Cilium give out addresses without regard to the nodes' shares
		rules.Members = append(rules.Members, n.Settings.PodCIDRs...)
	}
	slices.SortFunc(rules.Members, netip.Prefix.Compare) // the lists come in any order
	slices.SortFunc(rules.Ready, netip.Prefix.Compare)
	rules.Members, rules.Ready = slices.Compact(rules.Members), slices.Compact(rules.Ready)
	for _, object := range pods {
		if pod, ok := object.(*corev1.Pod); ok {
			rules.Open = append(rules.Open, hostPorts(pod)...)
		}
	}
	rules.Open = append(rules.Open, n.Firewall.Open...)
	slices.Sort(rules.Open)
	rules.Open = slices.Compact(rules.Open)
	return rules
}

// hostPorts returns the ports that a running pod in the machine's network declares. Those of other pods are redirected to them, and
// need no rule.
func hostPorts(pod *corev1.Pod) []string {
	if !pod.Spec.HostNetwork || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
		return nil
	}
	var all []string
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		for _, p := range c.Ports {
			all = append(all, fmt.Sprintf("%s/%d", strings.ToLower(string(p.Protocol)), p.ContainerPort))
		}
	}
	return all
}
