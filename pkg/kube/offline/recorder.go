package offline

import (
	"cmp"
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/kube/addons/enabled"
	"github.com/cairn-os/cairn/pkg/kube/changes"
)

// recorder follows all that a node's record must hold. One goroutine uses it.
type recorder struct {
	node    string
	client  kubernetes.Interface
	changed changes.Signal
	sources map[query]*source
}

// wanted returns the queries that a complete record answers, as far as r tells which those are. It asks only for what the node may read.
func wanted(r record) []query {
	addons := named(configMaps, metav1.NamespaceSystem, enabled.ConfigMap)
	all := []query{
		addons, podsOf(r.Node), {Resource: nodes}, {Resource: services}, {Resource: endpointSlices}, {Resource: serviceCIDRs},
		{Resource: runtimeClasses}, {Resource: csiDrivers},
	}
	for _, m := range decoded[corev1.ConfigMap](r, addons) {
		on := enabled.Set(m.Data)
		if on.Has(enabled.DNS) {
			all = append(all, query{Resource: namespaces}, named(configMaps, metav1.NamespaceSystem, enabled.CustomDNS))
		}
		if on.Has(enabled.NetworkPolicy) {
			all = append(all, query{Resource: namespaces}, query{Resource: policies})
		}
	}
	if found, _ := r.answer(query{Resource: policies}); len(found) > 0 {
		all = append(all, query{Resource: pods})
	}
	for _, p := range decoded[corev1.Pod](r, podsOf(r.Node)) {
		if mayRun(p) {
			all = append(all, needs(r, p)...)
		}
	}
	return all
}

// usersOf returns, for each claim and volume, the UIDs of the pods that use it. Nobody can watch those objects, but they can only be
// replaced together with their pods.
func usersOf(r record) map[query]string {
	users := map[query]string{}
	for _, p := range decoded[corev1.Pod](r, podsOf(r.Node)) {
		for _, q := range needs(r, p) {
			if !q.watchable() && mayRun(p) {
				users[q] += string(p.UID)
			}
		}
	}
	return users
}

// present returns what the sources know now, and the queries that have no answer yet. It starts and stops sources as needed; they end
// with ctx.
func (c *recorder) present(ctx context.Context) (r record, missing []query, err error) {
	r = record{Version: recordVersion, Node: c.node}
	for _, s := range c.sources {
		if l, ok := s.list(); ok {
			r.Lists = append(r.Lists, l)
		}
	}
	want := map[query]bool{}
	for _, q := range wanted(r) {
		want[q] = true
	}
	users := usersOf(r)
	for q, s := range c.sources {
		if !want[q] || s.users != users[q] {
			s.stop()
			delete(c.sources, q)
		}
	}
	r.Lists = slices.DeleteFunc(r.Lists, func(l list) bool { return c.sources[l.query] == nil })
	slices.SortFunc(r.Lists, func(a, b list) int { return byQuery(a.query, b.query) })
	for _, q := range slices.SortedFunc(maps.Keys(want), byQuery) {
		if _, known := r.answer(q); known {
			continue
		}
		missing = append(missing, q)
		if c.sources[q] != nil {
			continue
		}
		s, err := startSource(ctx, c.client, q, c.changed)
		if err != nil {
			return record{}, nil, err
		}
		s.users, c.sources[q] = users[q], s
	}
	return r, missing, nil
}

func byQuery(a, b query) int {
	return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Fields, b.Fields))
}
