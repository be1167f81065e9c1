package offline

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// cleanupTime is how long after a pod's grace period the kubelet may take to remove its directory.
const cleanupTime = 30 * time.Second

// endReplaced ends the pods of r that the cluster no longer has, and waits for those that must not run twice. A kubelet that learnt of
// their successors at the same time would start them at once, on the same volumes.
func (k *Keeper) endReplaced(ctx context.Context, r record, show func(record)) {
	var present *corev1.PodList
	if retry.Poll(ctx, time.Second, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		var err error
		present, err = k.Client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: podsOf(k.Node).Fields})
		return err == nil
	}) != nil {
		return
	}
	var kept, ending []*corev1.Pod
	limit := time.Duration(0)
	for _, p := range decoded[corev1.Pod](r, podsOf(k.Node)) {
		goesOn := slices.ContainsFunc(present.Items, func(now corev1.Pod) bool { return now.UID == p.UID && mayRun(&now) })
		waits := ptr.Deref(p.Spec.RuntimeClassName, "") == noRuntime
		if goesOn || waits || !mayRun(p) || !hasLastingVolume(p) {
			kept = append(kept, p)
			continue
		}
		ending = append(ending, p)
		limit = max(limit, time.Duration(ptr.Deref(p.Spec.TerminationGracePeriodSeconds, 0))*time.Second)
	}
	if len(ending) == 0 {
		return
	}
	k.Log.Info("pods that the cluster has replaced end before their successors start", "pods", len(ending))
	show(with(r, podsOf(k.Node), kept))
	ctx, cancel := context.WithTimeout(ctx, limit+cleanupTime)
	defer cancel()
	_ = retry.Poll(ctx, 200*time.Millisecond, func(context.Context) bool { // after the limit the kubelet has killed them
		return !slices.ContainsFunc(ending, func(p *corev1.Pod) bool {
			_, err := os.Stat(filepath.Join(k.PodsDir, string(p.UID)))
			return !errors.Is(err, fs.ErrNotExist)
		})
	})
}

// withOwnAddresses returns r in which the node has the given addresses. A router may have given it others than it had.
func withOwnAddresses(r record, own []netip.Addr) record {
	all := decoded[corev1.Node](r, query{Resource: nodes})
	i := slices.IndexFunc(all, func(n *corev1.Node) bool { return n.Name == r.Node })
	if i < 0 || len(own) == 0 {
		return r
	}
	var now []corev1.NodeAddress
	for _, a := range own {
		now = append(now, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: a.String()})
	}
	others := slices.DeleteFunc(all[i].Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == corev1.NodeInternalIP })
	all[i].Status.Addresses = append(now, others...)
	return with(r, query{Resource: nodes}, all)
}

// hasLastingVolume reports whether a successor of p would find the same files. Of StatefulSets, only such pods start without a server.
func hasLastingVolume(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil || v.HostPath != nil })
}
