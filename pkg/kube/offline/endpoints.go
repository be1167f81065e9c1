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
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/linux/ping"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// pingWait is how long a round waits for answers, and pingPause how long after it the next one begins.
	pingWait, pingPause = time.Second, time.Second
	// pingMisses is after how many rounds without an answer a pod counts as gone.
	pingMisses = 3
)

// followEndpoints shows r without the endpoints that do not answer, until ctx ends. No controller does that while the servers are away.
// It asks by ICMP: databases count a connection without a login against its source.
func followEndpoints(ctx context.Context, log *slog.Logger, r record, show func(record)) {
	var asked []netip.Addr
	for _, s := range decoded[discoveryv1.EndpointSlice](r, query{Resource: endpointSlices}) {
		for _, e := range s.Endpoints {
			if a, isPod := addressOf(e); isPod && !slices.Contains(asked, a) {
				asked = append(asked, a)
			}
		}
	}
	credit := map[netip.Addr]int{} // how many more rounds each may miss
	for len(asked) > 0 {
		answered, err := ping.All(ctx, asked, pingWait)
		if err != nil {
			log.Warn("endpoints are not checked", "error", err)
			return
		}
		for _, a := range asked {
			if credit[a] = max(credit[a]-1, 0); answered[a] {
				credit[a] = pingMisses
			}
		}
		show(withLiveEndpoints(r, func(a netip.Addr) bool { return credit[a] > 0 }))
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

// absentSuffix ends the name of an EndpointSlice that only a record has. No object of a cluster has a capital in its name.
const absentSuffix = "-Absent"

// withAbsentEndpoints returns r with those endpoints of the record before that are on nodes which are not Ready. A shop's machines do not
// go down in the same second, and the first ones will start their pods again too.
func withAbsentEndpoints(r, before record) record {
	absent := map[string]bool{}
	for _, n := range decoded[corev1.Node](r, query{Resource: nodes}) {
		absent[n.Name] = !slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Status == corev1.ConditionTrue })
	}
	isAbsent := func(e discoveryv1.Endpoint) bool { return e.NodeName != nil && absent[*e.NodeName] }
	all := decoded[discoveryv1.EndpointSlice](r, query{Resource: endpointSlices})
	serviceExists := map[service]bool{}
	for _, s := range all {
		serviceExists[serviceOf(s)] = true
		s.Endpoints = slices.DeleteFunc(s.Endpoints, isAbsent)
	}
	kept := map[cache.ObjectName]*discoveryv1.EndpointSlice{}
	for _, s := range decoded[discoveryv1.EndpointSlice](before, query{Resource: endpointSlices}) {
		s.Endpoints = slices.DeleteFunc(s.Endpoints, func(e discoveryv1.Endpoint) bool { return !isAbsent(e) })
		if len(s.Endpoints) == 0 || !serviceExists[serviceOf(s)] {
			continue
		}
		s.Name = strings.TrimSuffix(s.Name, absentSuffix) + absentSuffix
		s.UID = types.UID(s.Namespace + "/" + s.Name)
		if other := kept[cache.MetaObjectToName(s)]; other != nil {
			s.Endpoints = append(s.Endpoints, other.Endpoints...)
		}
		kept[cache.MetaObjectToName(s)] = s
	}
	for _, name := range slices.SortedFunc(maps.Keys(kept), byName) {
		all = append(all, kept[name])
	}
	return with(r, query{Resource: endpointSlices}, all)
}

// service is a Service in one family of addresses.
type service struct {
	namespace, name string
	family          discoveryv1.AddressType
}

func serviceOf(s *discoveryv1.EndpointSlice) service {
	return service{s.Namespace, s.Labels[discoveryv1.LabelServiceName], s.AddressType}
}

// withLiveEndpoints returns r without the pods that are not alive. If no ready pod of a Service is, it keeps those that the cluster
// last counted: a NetworkPolicy may drop ICMP, and nothing is lost by trying.
func withLiveEndpoints(r record, alive func(netip.Addr) bool) record {
	gone := func(e discoveryv1.Endpoint) bool {
		a, isPod := addressOf(e)
		return isPod && !alive(a)
	}
	all, served := decoded[discoveryv1.EndpointSlice](r, query{Resource: endpointSlices}), map[service]bool{}
	for _, s := range all {
		for _, e := range s.Endpoints {
			if ready := e.Conditions.Ready == nil || *e.Conditions.Ready; ready && !gone(e) {
				served[serviceOf(s)] = true
			}
		}
	}
	for _, s := range all {
		if served[serviceOf(s)] || strings.HasSuffix(s.Name, absentSuffix) {
			s.Endpoints = slices.DeleteFunc(s.Endpoints, gone)
		}
	}
	return with(r, query{Resource: endpointSlices}, all)
}
