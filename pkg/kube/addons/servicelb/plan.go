package servicelb

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/utils/ptr"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/config"
)

// k3s's labels. If any node has enableLabel, only those where it is "true" publish. A Service with poolLabel is published only by
// nodes with the same value.
const (
	enableLabel = config.PublishLabel
	poolLabel   = "svccontroller.k3s.cattle.io/lbpool"
)

// cluster is what the decision depends on.
type cluster struct {
	services  []*corev1.Service
	nodes     []*corev1.Node
	pods      []*corev1.Pod
	slices    []*discoveryv1.EndpointSlice
	virtualIP netip.Addr     // not valid: there is none
	inside    []netip.Prefix // the networks of pods and Services
}

// outcome is where a Service is published, or else why not.
type outcome struct {
	addresses []string
	problem   string
	held      []string // see heldPorts
}

// port is a port of a node, or of the virtual IP if node is empty.
type port struct {
	node     string
	protocol corev1.Protocol
	number   int32
}

// ports names who has each port that is taken.
type ports map[port]string

func ownerName(s *corev1.Service) string { return "the Service " + s.Namespace + "/" + s.Name }

// portName is how a Service's status names a port that it holds. That does not hold for another pool.
func portName(s *corev1.Service, p corev1.ServicePort) string {
	return strings.TrimSuffix(fmt.Sprintf("%d/%s@%s", p.Port, p.Protocol, s.Labels[poolLabel]), "@")
}

// heldPorts returns the ports that a Service has got earlier and still wants. They are in its status, which the editors of a namespace
// cannot write. It keeps them while no node is Ready, too.
func heldPorts(s *corev1.Service) []corev1.ServicePort {
	c := meta.FindStatusCondition(s.Status.Conditions, holds)
	if c == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.Spec.Ports), func(p corev1.ServicePort) bool {
		return !slices.Contains(strings.Fields(c.Message), portName(s, p))
	})
}

// reserve keeps the ports that a Service holds from other Services on a node.
func (taken ports) reserve(s *corev1.Service, node string) {
	for _, p := range heldPorts(s) {
		if key := (port{node, p.Protocol, p.Port}); taken[key] == "" {
			taken[key] = ownerName(s)
		}
	}
}

// take gives a Service its ports on a node, or says who has one of them.
func (taken ports) take(s *corev1.Service, node string) (problem string) {
	for _, p := range s.Spec.Ports {
		if owner, ok := taken[port{node, p.Protocol, p.Port}]; ok && owner != ownerName(s) {
			return fmt.Sprintf("port %d/%s is taken by %s. Choose another port, or another pool of nodes", p.Port, p.Protocol, owner)
		}
	}
	for _, p := range s.Spec.Ports {
		taken[port{node, p.Protocol, p.Port}] = ownerName(s)
	}
	return ""
}

// plan decides about each Service that is ours. A pod's hostPort wins over Services, a Service that holds a port over one that asks for it,
// and an older Service over a newer one.
func (c cluster) plan() map[*corev1.Service]outcome {
	ours := slices.DeleteFunc(slices.Clone(c.services), func(s *corev1.Service) bool {
		return s.Spec.Type != corev1.ServiceTypeLoadBalancer || s.Spec.LoadBalancerClass != nil
	})
	slices.SortFunc(ours, func(a, b *corev1.Service) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	slices.SortFunc(c.nodes, func(a, b *corev1.Node) int { return cmp.Compare(a.Name, b.Name) })
	taken, all := c.hostPorts(), map[*corev1.Service]outcome{}
	for _, pooled := range []bool{true, false} { // if both kinds hold a port, the one without a pool got only the other nodes
		for _, s := range ours {
			if pooled == (s.Labels[poolLabel] != "") {
				for _, node := range c.pool(s) {
					taken.reserve(s, node.Name)
				}
			}
		}
	}
	for _, s := range ours {
		o := c.publish(s, taken)
		for _, p := range c.holding(s, taken) {
			o.held = append(o.held, portName(s, p))
		}
		all[s] = o
	}
	return all
}

// holding returns the ports that a Service holds from now on.
func (c cluster) holding(s *corev1.Service, taken ports) []corev1.ServicePort {
	held := heldPorts(s)
	return slices.DeleteFunc(slices.Clone(s.Spec.Ports), func(p corev1.ServicePort) bool {
		got := slices.ContainsFunc(c.nodes, func(n *corev1.Node) bool { return taken[port{n.Name, p.Protocol, p.Port}] == ownerName(s) })
		return !got && !slices.Contains(held, p)
	})
}

func (c cluster) hostPorts() ports {
	taken := ports{}
	for _, pod := range c.pods {
		if pod.Spec.NodeName == "" || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
			continue
		}
		for _, container := range pod.Spec.Containers {
			for _, p := range container.Ports {
				taken[port{pod.Spec.NodeName, p.Protocol, p.HostPort}] = "the pod " + pod.Namespace + "/" + pod.Name
			}
		}
	}
	return taken
}

func (c cluster) publish(s *corev1.Service, taken ports) outcome {
	// k3s obeys the annotation, and kube-proxy only the field. The port would be open to everybody.
	if s.Annotations[corev1.AnnotationLoadBalancerSourceRangesKey] != "" && len(s.Spec.LoadBalancerSourceRanges) == 0 {
		return outcome{problem: "the annotation " + corev1.AnnotationLoadBalancerSourceRangesKey + " has no effect. Use spec.loadBalancerSourceRanges"}
	}
	for _, p := range s.Spec.Ports {
		for _, own := range firewall.ReservedPorts() {
			if own.First <= int(p.Port) && int(p.Port) <= own.Last && p.Port != p.NodePort {
				return outcome{problem: fmt.Sprintf("port %d is not free: %s it on every machine. Choose another port", p.Port, own.Owner)}
			}
		}
	}
	local := s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	problem := "no Ready node may publish it. Check the labels " + enableLabel + " and " + poolLabel
	found := map[corev1.NodeAddressType][]string{}
	for _, node := range c.pool(s) {
		// The Service keeps its ports on a node without its pods, so that another one does not get them for a moment.
		if conflict := taken.take(s, node.Name); conflict != "" {
			problem = conflict
		} else if local && !c.hasEndpoint(s, node.Name) {
			problem = "externalTrafficPolicy is Local, and no node that may publish it has a ready pod"
		} else {
			for _, a := range node.Status.Addresses {
				found[a.Type] = append(found[a.Type], a.Address)
			}
		}
	}
	// Several nodes may be behind one router, and so have the same external address.
	slices.Sort(found[corev1.NodeExternalIP])
	external := slices.DeleteFunc(slices.Compact(found[corev1.NodeExternalIP]), func(a string) bool {
		return slices.Contains(found[corev1.NodeInternalIP], a)
	})
	addresses := slices.Concat(external, found[corev1.NodeInternalIP])
	// The virtual IP is on any server, so it suits neither a pool nor Local.
	virtualIPSuits := c.virtualIP.IsValid() && !local && s.Labels[poolLabel] == ""
	if len(addresses) > 0 && virtualIPSuits && taken.take(s, "") == "" {
		addresses = slices.Insert(addresses, 0, c.virtualIP.String())
	}
	if len(addresses) > 0 {
		problem = fmt.Sprintf("its nodes have no address of the families %v outside the pod and Service networks. Check kubectl get nodes -o wide", s.Spec.IPFamilies)
	}
	// Nodes report their own addresses. A stolen agent that reported the API's ClusterIP would cut all pods off from the API.
	addresses = slices.DeleteFunc(addresses, func(text string) bool {
		a, err := netip.ParseAddr(text)
		family := corev1.IPv6Protocol
		if a.Is4() {
			family = corev1.IPv4Protocol
		}
		return err != nil || !slices.Contains(s.Spec.IPFamilies, family) || !nodeaddress.IsHostAddress(a, c.inside)
	})
	if len(addresses) == 0 {
		return outcome{problem: problem}
	}
	return outcome{addresses: addresses}
}

// pool returns the Ready nodes whose labels let them publish a Service.
func (c cluster) pool(s *corev1.Service) []*corev1.Node {
	chosen := slices.ContainsFunc(c.nodes, func(n *corev1.Node) bool { _, ok := n.Labels[enableLabel]; return ok })
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *corev1.Node) bool {
		ready := slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		})
		notChosen := chosen && n.Labels[enableLabel] != "true"
		otherPool := s.Labels[poolLabel] != "" && s.Labels[poolLabel] != n.Labels[poolLabel]
		return !ready || notChosen || otherPool
	})
}

func (c cluster) hasEndpoint(s *corev1.Service, node string) bool {
	return slices.ContainsFunc(c.slices, func(slice *discoveryv1.EndpointSlice) bool {
		return slice.Namespace == s.Namespace && slice.Labels[discoveryv1.LabelServiceName] == s.Name &&
			slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool {
				return ptr.Deref(e.NodeName, "") == node && ptr.Deref(e.Conditions.Ready, true)
			})
	})
}
