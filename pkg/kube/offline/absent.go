package offline

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
)

// absentSuffix ends the name of an object that only a record has. No object of a cluster has a capital in its name.
const absentSuffix = "-Absent"

func absentName(name string) string { return strings.TrimSuffix(name, absentSuffix) + absentSuffix }

// withAbsent returns r with what the record before knew of nodes that are not Ready. The cluster deletes their pods. But a shop's
// machines do not go down in the same second, and the first ones will start those pods again from their own records.
func withAbsent(r, before record) record {
	absent := map[string]bool{}
	for _, n := range decoded[corev1.Node](r, query{Resource: nodes}) {
		absent[n.Name] = !slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Status == corev1.ConditionTrue })
	}
	if !slices.Contains(slices.Collect(maps.Values(absent)), true) {
		return r
	}
	return withAbsentPods(withAbsentEndpoints(r, before, absent), before, absent)
}

// withAbsentEndpoints moves the endpoints on absent nodes into slices of their own, as they were before. It leaves out a pod whose
// successor of the same name is on another node.
func withAbsentEndpoints(r, before record, absent map[string]bool) record {
	type member struct {
		service
		pod string
	}
	isAbsent := func(e discoveryv1.Endpoint) bool { return e.NodeName != nil && absent[*e.NodeName] }
	all := decoded[discoveryv1.EndpointSlice](r, query{Resource: endpointSlices})
	serviceExists, present := map[service]bool{}, map[member]bool{}
	for _, s := range all {
		serviceExists[serviceOf(s)] = true
		s.Endpoints = slices.DeleteFunc(s.Endpoints, isAbsent)
		for _, e := range s.Endpoints {
			if e.TargetRef != nil {
				present[member{serviceOf(s), e.TargetRef.Name}] = true
			}
		}
	}
	kept := map[cache.ObjectName]*discoveryv1.EndpointSlice{}
	for _, s := range decoded[discoveryv1.EndpointSlice](before, query{Resource: endpointSlices}) {
		s.Endpoints = slices.DeleteFunc(s.Endpoints, func(e discoveryv1.Endpoint) bool {
			moved := e.TargetRef != nil && present[member{serviceOf(s), e.TargetRef.Name}]
			return moved || !isAbsent(e)
		})
		if len(s.Endpoints) == 0 || !serviceExists[serviceOf(s)] {
			continue
		}
		s.Name = absentName(s.Name)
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

// withAbsentPods keeps the pods that ran on other nodes which are absent, so that NetworkPolicies know their addresses. A successor may
// have the same name, so they get another one.
func withAbsentPods(r, before record, absent map[string]bool) record {
	if _, needed := r.answer(query{Resource: pods}); !needed {
		return r
	}
	kept := slices.DeleteFunc(decoded[corev1.Pod](before, query{Resource: pods}), func(p *corev1.Pod) bool {
		return !absent[p.Spec.NodeName] || p.Spec.NodeName == r.Node || p.Status.Phase != corev1.PodRunning
	})
	isKept := map[types.UID]bool{}
	for _, p := range kept {
		p.Name, isKept[p.UID] = absentName(string(p.UID)), true
	}
	slices.SortFunc(kept, func(a, b *corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
	others := slices.DeleteFunc(decoded[corev1.Pod](r, query{Resource: pods}), func(p *corev1.Pod) bool { return isKept[p.UID] })
	return with(r, query{Resource: pods}, append(others, kept...))
}
