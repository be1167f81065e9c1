// Package declared defines the annotation in which a machine declares the labels and taints that its configuration has for its
// Node.
//
// A kubelet may set most labels and all taints when it registers its Node, but no taints later. So the machine declares both, and
// the control plane decides what it applies.
package declared

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/cairn-os/cairn/pkg/cluster/versioned"
)

const (
	// Annotation is the name of the annotation.
	Annotation = "cairn-os.io/declared"
	// format is the newest that Parse reads; see package versioned.
	format = 1
	// maxText bounds a declaration in bytes. All annotations of an object together may have 256 KiB.
	maxText = 64 << 10

	// MaxAddresses is how many addresses a node may report. Each gets into the firewall of all others, and into all published Services.
	MaxAddresses = 16
)

// Declaration has all labels and taints that a configuration wants on its Node.
type Declaration struct {
	Labels map[string]string
	Taints []corev1.Taint // key, value and effect; the time is not declared
	// Addresses, unless there are none, are all addresses of the Node's status. A kubelet reports only internal ones; with
	// --cloud-provider=external it leaves the status to the control plane.
	Addresses []corev1.NodeAddress
	// Inherited is a cloud-config for a machine that replaces this one: config.Config.Inherited.
	Inherited string
}

// The names in the annotation.
type (
	wire struct {
		Labels    map[string]string    `json:"labels"`
		Taints    []wireTaint          `json:"taints"`
		Addresses []corev1.NodeAddress `json:"addresses,omitempty"`
		Inherited string               `json:"inherited,omitempty"`
	}
	wireTaint struct {
		Key    string `json:"key"`
		Value  string `json:"value"`
		Effect string `json:"effect"`
	}
)

// Text returns the annotation's value. It does not depend on the order of the taints.
func (d Declaration) Text() (string, error) {
	w := wire{Labels: map[string]string{}, Taints: []wireTaint{}, Addresses: d.Addresses, Inherited: d.Inherited}
	maps.Copy(w.Labels, d.Labels)
	for _, t := range d.Taints {
		w.Taints = append(w.Taints, wireTaint{t.Key, t.Value, string(t.Effect)})
	}
	slices.SortFunc(w.Taints, func(a, b wireTaint) int {
		return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.Effect, b.Effect), cmp.Compare(a.Value, b.Value))
	})
	text, err := json.Marshal(w)
	if err != nil {
		return "", fmt.Errorf("write declaration: %w", err)
	}
	return string(text), nil
}

// Parse reads an annotation's value. The machine that wrote it is not trusted, and may run another release, so Parse ignores
// unknown fields. The error names all mistakes.
func Parse(text string) (Declaration, error) {
	if len(text) > maxText {
		return Declaration{}, fmt.Errorf("declaration of %d bytes; at most %d are taken", len(text), maxText)
	}
	var w wire
	if err := versioned.Unmarshal([]byte(text), format, &w); err != nil {
		return Declaration{}, fmt.Errorf("read declaration: %w", err)
	}
	out := Declaration{Labels: w.Labels, Addresses: w.Addresses, Inherited: w.Inherited}
	for _, t := range w.Taints {
		out.Taints = append(out.Taints, corev1.Taint{Key: t.Key, Value: t.Value, Effect: corev1.TaintEffect(t.Effect)})
	}
	return out, errors.Join(out.problems()...)
}

// problems lists what the API server would refuse.
func (d Declaration) problems() []error {
	var all []error
	found := func(what string, messages []string) {
		for _, m := range messages {
			all = append(all, fmt.Errorf("%s: %s", what, m))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(d.Labels)) {
		found(fmt.Sprintf("label %q", key), validation.IsQualifiedName(key))
		found(fmt.Sprintf("label %q: value %q", key, d.Labels[key]), validation.IsValidLabelValue(d.Labels[key]))
	}
	if len(d.Addresses) > MaxAddresses {
		found("addresses", []string{fmt.Sprintf("a node may have at most %d, not %d", MaxAddresses, len(d.Addresses))})
	}
	seen := map[string]bool{}
	for _, t := range d.Taints {
		what := fmt.Sprintf("taint %q", Name(t))
		found(what, validation.IsQualifiedName(t.Key))
		found(fmt.Sprintf("%s: value %q", what, t.Value), validation.IsValidLabelValue(t.Value))
		switch t.Effect {
		case corev1.TaintEffectNoSchedule, corev1.TaintEffectPreferNoSchedule, corev1.TaintEffectNoExecute:
		default:
			found(what, []string{"the effect must be NoSchedule, PreferNoSchedule or NoExecute"})
		}
		if seen[Name(t)] {
			found(what, []string{"declared twice"})
		}
		seen[Name(t)] = true
	}
	return all
}

// Name identifies a taint: a Node has at most one taint with the same name.
func Name(t corev1.Taint) string { return t.Key + ":" + string(t.Effect) }
