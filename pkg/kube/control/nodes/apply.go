package nodes

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	kubeletapis "k8s.io/kubelet/pkg/apis"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/node/declared"
)

const (
	// ownedLabels and ownedTaints list on a Node what this controller has set. It removes what the configuration drops, and nothing
	// that others have set.
	ownedLabels = "cairn-os.io/labels"
	ownedTaints = "cairn-os.io/taints"
	// sealLabel has the hash of both. A kubelet may write annotations, and could make this controller remove an administrator's taint
	// from its Node. It cannot write labels of this name space.
	sealLabel = "cairn." + corev1.LabelNamespaceNodeRestriction + "/owned"

	controlPlaneLabel = "node-role.kubernetes.io/control-plane"
	// awaitsCloud is the taint of a new Node whose kubelet leaves its addresses to others.
	awaitsCloud = "node.cloudprovider.kubernetes.io/uninitialized"
)

// want is what a Node should have.
type want struct {
	server bool
	member bool // the machine has an identity, which a deletion of the Node must end
	// declared is what the configuration wants. If it is nil, that is unknown, and what was set before stays.
	declared *declared.Declaration
}

// restricted reports whether only servers may declare the label. An agent could attract pods that are meant for other nodes by it. These
// are the labels that Kubernetes, or Cairn's admission policy, forbids kubelets to set on their own Nodes.
func restricted(key string) bool {
	if key == config.PublishLabel {
		return true
	}
	namespace, _, ok := strings.Cut(key, "/")
	if !ok {
		return false
	}
	of := func(domain string) bool { return namespace == domain || strings.HasSuffix(namespace, "."+domain) }
	ofKubernetes := of("kubernetes.io") || of("k8s.io")
	return of(corev1.LabelNamespaceNodeRestriction) || ofKubernetes && !kubeletapis.IsKubeletLabel(key)
}

// withoutRestricted returns d without the labels that agents may not declare, and the names of these.
func withoutRestricted(d declared.Declaration) (allowed declared.Declaration, refused []string) {
	allowed = declared.Declaration{Labels: map[string]string{}, Taints: d.Taints, Addresses: d.Addresses}
	for _, key := range slices.Sorted(maps.Keys(d.Labels)) {
		if restricted(key) {
			refused = append(refused, key)
			continue
		}
		allowed.Labels[key] = d.Labels[key]
	}
	return allowed, refused
}

// owned lists what this controller has set on a Node.
type owned struct{ labels, taints []string }

func (o owned) seal() string {
	sum := sha256.Sum256([]byte(strings.Join(o.labels, " ") + "\n" + strings.Join(o.taints, " ")))
	return hex.EncodeToString(sum[:16])
}

// ownedBy reads the list from node. first is true if nothing has been set on it yet.
func ownedBy(node *corev1.Node) (o owned, first bool) {
	seal, sealed := node.Labels[sealLabel]
	if !sealed {
		return owned{}, true
	}
	o = owned{strings.Fields(node.Annotations[ownedLabels]), strings.Fields(node.Annotations[ownedTaints])}
	if o.seal() != seal {
		return owned{}, false
	}
	return o, false
}

// nodePatch returns the merge patch that makes node as wanted, or nil if it is. The API server answers with a conflict if the node has
// changed since.
func nodePatch(node *corev1.Node, w want) ([]byte, error) {
	labels, notes := map[string]any{}, map[string]any{}
	taints := node.Spec.Taints
	if w.declared != nil {
		taints = w.apply(node, labels, notes)
	} else if w.server && node.Labels[controlPlaneLabel] != "true" {
		labels[controlPlaneLabel] = "true"
	}
	meta, patch := map[string]any{}, map[string]any{}
	if len(labels) > 0 {
		meta["labels"] = labels
	}
	if len(notes) > 0 {
		meta["annotations"] = notes
	}
	if (w.server || w.member) && !slices.Contains(node.Finalizers, Finalizer) {
		meta["finalizers"] = append(slices.Clone(node.Finalizers), Finalizer)
	}
	if !sameTaints(taints, node.Spec.Taints) {
		patch["spec"] = map[string]any{"taints": taints}
	}
	if len(meta) == 0 && len(patch) == 0 {
		return nil, nil
	}
	meta["resourceVersion"] = node.ResourceVersion
	patch["metadata"] = meta
	return json.Marshal(patch)
}

// apply puts the necessary changes of labels and annotations into labels and notes. It returns the taints that the node should have.
func (w want) apply(node *corev1.Node, labels, notes map[string]any) []corev1.Taint {
	wanted := maps.Clone(w.declared.Labels)
	if w.server {
		if wanted == nil {
			wanted = map[string]string{}
		}
		wanted[controlPlaneLabel] = "true"
	}
	had, first := ownedBy(node)
	for _, name := range had.labels {
		_, keep := wanted[name]
		if _, there := node.Labels[name]; there && !keep {
			labels[name] = nil
		}
	}
	for name, value := range wanted {
		if have, ok := node.Labels[name]; !ok || have != value {
			labels[name] = value
		}
	}
	has := owned{labels: slices.Sorted(maps.Keys(wanted))}
	var taints []corev1.Taint
	taints, has.taints = wantTaints(node.Spec.Taints, w.declared.Taints, had.taints, first)
	if len(w.declared.Addresses) > 0 {
		taints = slices.DeleteFunc(taints, func(t corev1.Taint) bool { return t.Key == awaitsCloud })
	}
	if node.Labels[sealLabel] != has.seal() {
		labels[sealLabel] = has.seal()
	}
	for note, names := range map[string][]string{ownedLabels: has.labels, ownedTaints: has.taints} {
		text := strings.Join(names, " ")
		if have, ok := node.Annotations[note]; !ok || have != text {
			notes[note] = text
		}
	}
	return taints
}

// wantTaints returns the taints that a Node should have, and the names of those that the configuration owns. It owns the taints that
// the Node had when it registered. Later, it neither changes nor owns a taint that somebody else has set.
func wantTaints(have, declare []corev1.Taint, had []string, first bool) (taints []corev1.Taint, mine []string) {
	var add []corev1.Taint
	for _, t := range declare {
		name := declared.Name(t)
		i := slices.IndexFunc(have, func(h corev1.Taint) bool { return declared.Name(h) == name })
		if i >= 0 && !first && !slices.Contains(had, name) {
			continue
		}
		mine = append(mine, name)
		if i < 0 || have[i].Value != t.Value {
			add = append(add, t)
		}
	}
	for _, h := range have {
		name := declared.Name(h)
		dropped := slices.Contains(had, name) && !slices.Contains(mine, name)
		replaced := slices.ContainsFunc(add, func(a corev1.Taint) bool { return declared.Name(a) == name })
		if !dropped && !replaced {
			taints = append(taints, h)
		}
	}
	slices.Sort(mine)
	return append(taints, add...), mine
}

// sameTaints compares taints without their order.
func sameTaints(a, b []corev1.Taint) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(t corev1.Taint) bool {
		return !slices.ContainsFunc(b, func(o corev1.Taint) bool { return o.MatchTaint(&t) && o.Value == t.Value })
	})
}
