package store

import (
	"cmp"
	"strings"
)

// Group is the objects of one resource in one namespace.
type Group struct {
	Resource  string // as kubectl takes it; empty for keys that are not Kubernetes'
	Namespace string // empty for a resource without namespaces
}

// resourceNames has the resources whose keys begin with another name.
var resourceNames = map[string]string{"minions": "nodes", "controllers": "replicationcontrollers", "specs": "services"}

// groupOf returns the group of a key of the form /registry/[API-GROUP/]RESOURCE/[NAMESPACE/]NAME.
func groupOf(key string) Group {
	rest, ok := strings.CutPrefix(key, "/registry/")
	if !ok {
		return Group{}
	}
	resource, rest, _ := strings.Cut(strings.TrimPrefix(rest, "services/"), "/")
	if apiGroup := resource; strings.Contains(apiGroup, ".") {
		resource, rest, _ = strings.Cut(rest, "/")
		resource += "." + apiGroup
	}
	g := Group{Resource: cmp.Or(resourceNames[resource], resource)}
	if namespace, _, ok := strings.Cut(rest, "/"); ok {
		g.Namespace = namespace
	}
	return g
}

// Largest returns the group that takes most of the quota, and its size in bytes. It visits every key.
func (b *Backend) Largest() (largest Group, size int64) {
	sizes := map[Group]int64{}
	b.index.ascend(keyRange{all: true, open: true}, func(h *history) bool {
		g := groupOf(h.name)
		if sizes[g] += h.size; sizes[g] > size {
			largest, size = g, sizes[g]
		}
		return true
	})
	return largest, size
}
