package offline

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestRemovedNodeEndsItsPods(t *testing.T) {
	f, r := savedFiles(t, newCA(t))
	must(t, f.save(knowing(t, r, podsOf("till"), &corev1.Pod{ObjectMeta: meta("own"), Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways}})))
	var removed atomic.Bool
	board := new(problem.Board)
	k := New(Options{Files: f, Log: discard, Problems: board, Removed: removed.Load, Disconnect: func() {}, Reserve: func(podaddress.ByPod) error { return nil }})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		if err := k.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	<-k.Offline()
	client := clientOf(t, f.RunDir)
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
