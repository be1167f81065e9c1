package offline

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"
	utilnode "k8s.io/kubernetes/pkg/util/node"
	"k8s.io/utils/ptr"

	"github.com/cairn-os/cairn/pkg/linux/ping"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// pingWait is how long a round waits for answers, and pingPause how long after it the next one begins.
	pingWait, pingPause = time.Second, time.Second
	// pingMisses is after how many rounds without an answer a pod counts as gone.
	pingMisses = 3
)

// followEndpoints shows r with the endpoints that answer, until ctx ends. No controller does that while the servers are away.
// It asks by ICMP: databases count a connection without a login against its source.
func followEndpoints(ctx context.Context, log *slog.Logger, r record, show func(record)) {
	asked := sets.New(slices.Collect(maps.Values(isolatedPods(r)))...)
	for _, s := range decoded[discoveryv1.EndpointSlice](r, query{Resource: endpointSlices}) {
		for _, e := range s.Endpoints {
			if a, isPod := addressOf(e); isPod {
				asked.Insert(a)
			}
		}
	}
	credit := map[netip.Addr]int{} // how many more rounds each may miss
	for shown := sets.New[netip.Addr](); len(asked) > 0; {
		answered, err := ping.All(ctx, asked.UnsortedList(), pingWait)
		if err != nil {
			log.Warn("endpoints are not checked", "error", err)
			return
		}
		alive := sets.New[netip.Addr]()
		for a := range asked {
			if credit[a]--; answered[a] {
				credit[a] = pingMisses
			}
			if credit[a] > 0 {
				alive.Insert(a)
			}
		}
		if !alive.Equal(shown) {
			shown = alive
			show(withLiveEndpoints(r, alive))
		}
		if retry.Pause(ctx, pingPause) != nil {
			return
		}
	}
}

// addressOf returns the address of an endpoint, and whether that is a pod. Others may be devices that ignore ICMP.
func addressOf(e discoveryv1.Endpoint) (netip.Addr, bool) {
	if e.NodeName == nil || len(e.Addresses) == 0 {
		return netip.Addr{}, false
	}
	a, err := netip.ParseAddr(e.Addresses[0])
	return a, err == nil
}

// isolatedPods has the addresses of the pods to which a NetworkPolicy may drop this node's pings, each with the address of its own node.
func isolatedPods(r record) map[netip.Addr]netip.Addr {
	others := map[string]netip.Addr{}
	for _, n := range decoded[corev1.Node](r, query{Resource: nodes}) {
		if ips, err := utilnode.GetNodeHostIPs(n); err == nil && n.Name != r.Node {
			others[n.Name], _ = netip.ParseAddr(ips[0].String()) // it was parsed before
		}
	}
	selectors := map[string][]labels.Selector{} // by namespace
	for _, p := range decoded[networkingv1.NetworkPolicy](r, query{Resource: policies}) {
		if s, err := metav1.LabelSelectorAsSelector(&p.Spec.PodSelector); err == nil && slices.Contains(p.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
			selectors[p.Namespace] = append(selectors[p.Namespace], s)
		}
	}
	isolated := map[netip.Addr]netip.Addr{}
	for _, p := range decoded[corev1.Pod](r, query{Resource: pods}) {
		node, isOther := others[p.Spec.NodeName]
		if !isOther || !slices.ContainsFunc(selectors[p.Namespace], func(s labels.Selector) bool { return s.Matches(labels.Set(p.Labels)) }) {
			continue
		}
		for _, ip := range p.Status.PodIPs {
			if a, err := netip.ParseAddr(ip.IP); err == nil {
				isolated[a] = node
			}
		}
	}
	return isolated
}

// service is a Service in one family of addresses.
type service struct {
	namespace, name string
	family          discoveryv1.AddressType
}

func serviceOf(s *discoveryv1.EndpointSlice) service {
	return service{s.Namespace, s.Labels[discoveryv1.LabelServiceName], s.AddressType}
}

// rank says how likely an endpoint serves. A Service uses only those of its highest rank.
type rank int

const (
	unused    rank = iota
	silent         // the cluster counted it, and nothing answers: nothing is lost by trying
	unready        // it answers, and may have become ready since the record was written
	returned       // it answers, and was ready when its node went away; the cluster may have replaced it since
	isolated       // the cluster counted it, a policy selects it, and its node answers
	answering      // the cluster counted it, and it answers
)

// evidence is what the pings have shown.
type evidence struct {
	alive    sets.Set[netip.Addr]
	isolated map[netip.Addr]netip.Addr // see isolatedPods
}

func (v evidence) rank(s *discoveryv1.EndpointSlice, e discoveryv1.Endpoint) rank {
	a, isPod := addressOf(e)
	answers := !isPod || v.alive.Has(a)
	alive := answers || v.alive.Has(v.isolated[a])
	ready, absent := ptr.Deref(e.Conditions.Ready, true), strings.HasSuffix(s.Name, absentSuffix)
	switch {
	case !ready && isPod && alive && !ptr.Deref(e.Conditions.Terminating, false):
		return unready
	case !ready, absent && !alive:
		return unused
	case absent:
		return returned
	case answers:
		return answering
	case alive:
		return isolated
	}
	return silent
}

// withLiveEndpoints returns r with the best endpoints of each Service, if these addresses answer pings.
func withLiveEndpoints(r record, alive sets.Set[netip.Addr]) record {
	// A group's endpoints compete. A Service that only uses those of this node has them in a second one.
	type group struct {
		service
		local bool
	}
	onlyLocal := map[cache.ObjectName]bool{}
	for _, s := range decoded[corev1.Service](r, query{Resource: services}) {
		onlyLocal[cache.MetaObjectToName(s)] = ptr.Deref(s.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal
	}
	groupOf := func(s *discoveryv1.EndpointSlice, e discoveryv1.Endpoint) group {
		of := serviceOf(s)
		return group{of, onlyLocal[cache.NewObjectName(of.namespace, of.name)] && ptr.Deref(e.NodeName, "") == r.Node}
	}
	seen, best := evidence{alive, isolatedPods(r)}, map[group]rank{}
	all := decoded[discoveryv1.EndpointSlice](r, query{Resource: endpointSlices})
	for _, s := range all {
		for _, e := range s.Endpoints {
			best[groupOf(s, e)] = max(best[groupOf(s, e)], seen.rank(s, e))
		}
	}
	for _, s := range all {
		var used []discoveryv1.Endpoint
		for _, e := range s.Endpoints {
			own := seen.rank(s, e)
			askedByName := e.Hostname != nil && own >= returned // as the pods of a StatefulSet are
			if askedByName || own != unused && own == best[groupOf(s, e)] {
				e.Conditions = discoveryv1.EndpointConditions{Ready: new(true)}
				used = append(used, e)
			}
		}
		s.Endpoints = used
	}
	return with(r, query{Resource: endpointSlices}, all)
}
