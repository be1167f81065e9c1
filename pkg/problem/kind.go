package problem

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
)

// Code names a kind of problem. Alerts and scripts rely on it, so it never changes. It has the form of a reason in Kubernetes.
type Code string

var wellFormed = regexp.MustCompile(`^[A-Z][A-Za-z0-9]{0,63}$`)

// WellFormed reports whether c could be a code, of this release or of another one.
func (c Code) WellFormed() bool { return wellFormed.MatchString(string(c)) }

// Layer is a part of the system. Each needs those before it, so a problem of an earlier layer may be the cause of a later one.
type Layer int

// The layers, from the ground up.
const (
	Boot Layer = iota + 1
	Disk
	Network
	Processes
	Datastore
	ControlPlane
	Node
	Settings
	Backups
	// Cluster is the other machines. From here on, a problem does not make this machine unhealthy in the eyes of its cluster.
	Cluster
	Volumes
	Addons
	Workloads
)

// Kind is what all problems with one code share.
type Kind struct {
	Code     Code
	Severity Severity
	Layer    Layer
	Meaning  string // a sentence for the manual
	Remedy   string // the usual one
}

// kinds has each code. Only define writes it, before main runs.
var kinds = map[Code]Kind{}

func define(code Code, s Severity, l Layer, meaning, remedy string) Code {
	kinds[code] = Kind{Code: code, Severity: s, Layer: l, Meaning: meaning, Remedy: remedy}
	return code
}

// Kinds returns all kinds, by layer and code.
func Kinds() []Kind {
	return slices.SortedFunc(maps.Values(kinds), func(a, b Kind) int {
		return cmp.Or(cmp.Compare(a.Layer, b.Layer), cmp.Compare(a.Code, b.Code))
	})
}

// Layer returns the layer of a code. A code of a later release, which another machine may send, counts as one of Cluster.
func (c Code) Layer() Layer { return cmp.Or(kinds[c].Layer, Cluster) }
