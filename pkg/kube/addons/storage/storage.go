// Package storage makes the volumes of the class local-path: directories on the node where their first pod runs. Each node does that
// for itself, so there are no helper pods. Names and behaviour are those of Rancher's local-path-provisioner in k3s.
//
// A directory goes to the trash only when its PersistentVolume is released. Directories without one stay: after the restore of an older
// snapshot they hold the newest data. Package volumes handles the directories; this one handles the objects.
//
//	provisioner, keeper, requests   in the process node: new and released volumes, the volumes.List, and what cairnctl asks for
//	capacity                        in the process node: volumes that use more than their claims asked for
//	recovered                       in the process node: the directories of volumes that come back from a backup
//	controller, move, losses        on a server: what a node has no right to do
package storage

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

const (
	defaultClass = "local-path"
	nodePath     = "nodePath" // the parameter of a class

	// Annotations of Kubernetes.
	provisionedBy = "pv.kubernetes.io/provisioned-by"
	selectedNode  = "volume.kubernetes.io/selected-node"

	// createClaim is on a restored volume whose claim the Controller is to create. It has the claim's labels and annotations.
	createClaim = "cairn-os.io/create-claim"
	// claimError is beside it, and says why the Controller could not.
	claimError = "cairn-os.io/claim-error"
)

func affinity(node string) *corev1.VolumeNodeAffinity {
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
	}}}}
}

// hostnames returns the places in a volume's affinity that name a node.
func hostnames(v *corev1.PersistentVolume) (all []*string) {
	if v.Spec.NodeAffinity == nil || v.Spec.NodeAffinity.Required == nil {
		return nil
	}
	for _, term := range v.Spec.NodeAffinity.Required.NodeSelectorTerms {
		for _, e := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			namesNodes := e.Key == corev1.LabelHostname || e.Key == "metadata.name"
			if !namesNodes || e.Operator != corev1.NodeSelectorOpIn {
				continue
			}
			for i := range e.Values {
				all = append(all, &e.Values[i])
			}
		}
	}
	return all
}

// nodeOf returns the one node that a volume is bound to, or "".
func nodeOf(v *corev1.PersistentVolume) string {
	if names := hostnames(v); len(names) == 1 {
		return *names[0]
	}
	return ""
}

// directory returns the path of a volume, or "". Those of a cluster that was taken over from k3s are host paths.
func directory(v *corev1.PersistentVolume) string {
	return cmp.Or(ptr.Deref(v.Spec.Local, corev1.LocalVolumeSource{}).Path, ptr.Deref(v.Spec.HostPath, corev1.HostPathVolumeSource{}).Path)
}

// isLocalPath reports whether v is a directory on one node that this provisioner, or that of k3s, is in charge of.
func isLocalPath(v *corev1.PersistentVolume) bool {
	return v.Annotations[provisionedBy] == volumes.Provisioner && directory(v) != "" && nodeOf(v) != ""
}

func describe(v *corev1.PersistentVolume) volumes.Volume {
	ref := ptr.Deref(v.Spec.ClaimRef, corev1.ObjectReference{})
	return volumes.Volume{Name: v.Name, Namespace: ref.Namespace, Claim: ref.Name, Node: nodeOf(v), Path: directory(v)}
}

// isBound reports whether the two name each other. Their phases follow a moment later.
func isBound(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	if v == nil || c == nil || v.Spec.ClaimRef == nil {
		return false
	}
	return c.Spec.VolumeName == v.Name && v.Spec.ClaimRef.UID == c.UID
}

// usesClaim reports whether a pod of the claim's namespace mounts it.
func usesClaim(pod *corev1.Pod, claim string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		if v.Ephemeral != nil {
			return pod.Name+"-"+v.Name == claim
		}
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim
	})
}

// keptAnnotations returns the annotations that a restored claim gets back: without them it would forget that it opted out of backups, and Helm would
// refuse it. A node supplies them, so those that steer Kubernetes are left out.
func keptAnnotations(all map[string]string) map[string]string {
	kept := map[string]string{}
	for key, value := range all {
		if key == volumes.BackupAnnotation || key == "helm.sh/resource-policy" || strings.HasPrefix(key, "meta.helm.sh/") {
			kept[key] = value
		}
	}
	return kept
}

// cached returns the object with that key in an informer's store, or nil.
func cached[T any](i cache.SharedIndexInformer, key string) *T {
	object, _, _ := i.GetStore().GetByKey(key) // a store has no errors
	found, _ := object.(*T)
	return found
}
