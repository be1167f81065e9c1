package store

import (
	"slices"
	"strings"
)

// What a write adds to a full store, at most, to fit a margin.
const (
	// markGrowth is enough for a deletion timestamp, a finalizer, or another number of replicas with its field manager.
	markGrowth = 256
	// statusGrowth is enough for the status of a pod that ends, or of a namespace that is deleted.
	statusGrowth = 4 << 10
	// largeObject is more than a pod, a node or a built-in role takes.
	largeObject = 64 << 10
)

const (
	// diskStep is the size of a margin on a full disk, which has some 48 MiB left.
	diskStep = 2 << 20
	// diskRewrites is how many bytes of large objects may be written to a full disk. Raft's log takes the whole object, even if
	// it does not grow.
	diskRewrites = 8 << 20
)

const eventPrefix = "/registry/events/"

// leasePrefixes are the keys without which no API server is listed, no controller leads and nodes count as lost.
var leasePrefixes = []string{compactKey, "/registry/masterleases/", "/registry/leases/kube-system/", "/registry/leases/kube-node-lease/"}

// systemPrefixes are the keys that a cluster writes to start, and to bring back the workloads that it has. All objects in
// kube-system count too.
var systemPrefixes = []string{
	// The API server does not become ready without its built-in objects, and a new release may have more of them.
	"/registry/namespaces/kube-", "/registry/ranges/", "/registry/servicecidrs/", "/registry/ipaddresses/",
	"/registry/services/specs/default/kubernetes", "/registry/clusterroles/", "/registry/clusterrolebindings/",
	"/registry/roles/kube-public/", "/registry/rolebindings/kube-public/", "/registry/priorityclasses/", "/registry/flowschemas/",
	"/registry/prioritylevelconfigurations/", "/registry/apiregistration.k8s.io/",
	// Nodes register, and renew their certificates.
	"/registry/minions/", "/registry/csinodes/", "/registry/certificatesigningrequests/", "/registry/leases/",
	// Controllers replace the pods that a reboot has ended.
	"/registry/pods/", "/registry/services/endpoints/", "/registry/endpointslices/", "/registry/volumeattachments/",
}

// demand is a write that is no deletion, as the quota sees it. Sizes are those of key and value, in bytes.
type demand struct {
	key       string
	size, was int64 // was is 0 for a creation
}

func (d demand) growth() int64 { return d.size - d.was }

func (d demand) isEvent() bool { return strings.HasPrefix(d.key, eventPrefix) }

// margins returns how many of a full store's three margins the write may use. Kubernetes deletes most objects by updates first, so
// those have the last margin for themselves. A flood of pods, or of their status, cannot take it.
func (d demand) margins() int64 {
	updates := d.was > 0
	switch {
	case updates && d.growth() <= markGrowth:
		return 3
	case d.growth() <= statusGrowth && (updates || d.below(leasePrefixes)):
		return 2
	case d.growth() <= largeObject && (d.below(systemPrefixes) || groupOf(d.key).Namespace == "kube-system"):
		return 1
	}
	return 0
}

func (d demand) below(prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(d.key, p) })
}
