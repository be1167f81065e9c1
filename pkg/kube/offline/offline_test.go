package offline

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
	"github.com/cairn-os/cairn/pkg/problem"
)

// runOffline starts a node from its record, until the test ends.
func runOffline(t *testing.T, o Options) *problem.Board {
	t.Helper()
	o.Log, o.Problems, o.Disconnect, o.Reserve = discard, new(problem.Board), func() {}, func(podaddress.ByPod) error { return nil }
	k := New(o)
	if !k.HasRecord() {
		t.Fatal("there is no record")
	}
	var ended sync.WaitGroup
	t.Cleanup(ended.Wait)
	ended.Go(func() {
		if err := k.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	<-k.Offline()
	return o.Problems
}

func TestRemovedNodeEndsItsPods(t *testing.T) {
	f, r := savedFiles(t, newCA(t))
	must(t, f.save(knowing(t, r, podsOf("till"), &corev1.Pod{ObjectMeta: meta("own"), Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways}})))
	var removed atomic.Bool
	ctx, board := t.Context(), runOffline(t, Options{Files: f, Removed: removed.Load})
	client := clientOf(t, Kubelet, f.RunDir)
	count := func() int {
		own, err := client.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: podsOf("till").Fields})
		must(t, err)
		return len(own.Items)
	}
	if n := count(); n != 1 || !board.List().Has(problem.RunsOffline) {
		t.Fatalf("the kubelet sees %d pods, and the status %v; want one pod, and RunsOffline", n, board.List())
	}
	removed.Store(true)
	eventually(t, "the kubelet sees no pod", func() bool { return count() == 0 })
	if _, err := os.Stat(f.Disk); err == nil {
		t.Error("the record is still on the disk")
	}
}

// TestNewAddressAtHandover starts a node that has another address than its record. kube-proxy exits if it sees that change.
func TestNewAddressAtHandover(t *testing.T) {
	f, r := savedFiles(t, newCA(t))
	own := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "till"}}
	own.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}, {Type: corev1.NodeHostName, Address: "till"}}
	must(t, f.save(knowing(t, r, query{Resource: nodes}, own)))
	admitted, awaited := make(chan struct{}), make(chan struct{})
	runOffline(t, Options{
		Files: f, Client: fake.NewClientset(), Admitted: admitted, Removed: func() bool { return false },
		Addresses:      []netip.Addr{netip.MustParseAddr("192.0.2.2")},
		AwaitAddresses: func(ctx context.Context) error { close(awaited); <-ctx.Done(); return ctx.Err() },
	})
	close(admitted)
	<-awaited
	got, err := clientOf(t, Network, f.RunDir).CoreV1().Nodes().Get(t.Context(), "till", metav1.GetOptions{})
	must(t, err)
	if own.Status.Addresses[0].Address = "192.0.2.2"; !slices.Equal(got.Status.Addresses, own.Status.Addresses) {
		t.Errorf("kube-proxy sees %v; want %v until a server has them", got.Status.Addresses, own.Status.Addresses)
	}
	if got, err := clientOf(t, Kubelet, f.RunDir).CoreV1().Pods("").List(t.Context(), metav1.ListOptions{}); err != nil || len(got.Items) != 1 {
		t.Errorf("the kubelet does not reach the server, which it must tell: %v", err)
	}
	if started(f, false).HasRecord() {
		t.Error("a process that restarts now would return to the record")
	}
}

// TestRestartsWithoutServer starts the process three times in a boot.
func TestRestartsWithoutServer(t *testing.T) {
	f, r := savedFiles(t, newCA(t))
	queue := &corev1.Pod{ObjectMeta: meta("queue"), Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways}}
	queue.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Controller: new(true)}}
	r = knowing(t, r, podsOf("till"), queue)
	must(t, f.save(r))
	start := func(name string, waits bool) {
		t.Run(name, func(t *testing.T) {
			board := runOffline(t, Options{Files: f, Removed: func() bool { return false }})
			if found := board.List(); !found.Has(problem.RunsOffline) || found.Has(problem.PodWaitsForServer) != waits {
				t.Errorf("the status has %v; want RunsOffline, and that a pod waits: %v", found, waits)
			}
		})
	}
	start("after the boot", true)
	start("again", true)
	must(t, errors.Join(f.leave(), f.save(r)))
	start("after a server was there", false)
}

func TestFrozenRecord(t *testing.T) {
	var data bytes.Buffer
	zipped := gzip.NewWriter(&data)
	_, err := zipped.Write(frozen.Read(t, "offline/1.0/offline.json"))
	path := filepath.Join(t.TempDir(), FileName)
	must(t, errors.Join(err, zipped.Close(), os.WriteFile(path, data.Bytes(), 0o600)))
	r, err := readRecord(path)
	must(t, err)
	found, starting := waiting(r, problem.PodNeedsServer, "%s")
	if len(found) > 0 || starting != 2 || len(addressesOf(r)) != 2 || !isLocalClaim(r, named(claims, "default", "ledger")) {
		t.Errorf("%d pods of %s start, with the problems %v and the addresses %v; want two, one with a volume", starting, r.Node, found, addressesOf(r))
	}
}
