//go:build cgo

package store_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/k3s-io/kine/pkg/server"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/cairn-os/cairn/pkg/store"
	"github.com/cairn-os/cairn/pkg/store/member"
)

// openQuota opens a Backend with a quota on dir. The function that it returns closes it.
func openQuota(t *testing.T, dir string, quota int64) (*store.Backend, func()) {
	t.Helper()
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	m, err := member.Start(member.Options{Dir: filepath.Join(dir, "data"), Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	connector, err := m.Connector()
	if err != nil {
		t.Fatal(err)
	}
	b, err := store.Open(t.Context(), store.Options{Connector: connector, Logger: log, Quota: quota})
	if err != nil {
		t.Fatal(err)
	}
	stop := sync.OnceFunc(func() {
		if err := errors.Join(b.Close(), m.Close()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return b, stop
}

// awaitNoEvents waits until the store has deleted all events.
func awaitNoEvents(t *testing.T, b *store.Backend) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		_, n, err := b.Count(t.Context(), "/registry/events/", "/registry/events0", 0)
		if err == nil && n == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d events, %v while space is short; want them deleted", n, err)
		}
	}
}

// noise returns a value that cannot be compressed.
func noise(size int) []byte {
	value := make([]byte, size)
	rand.Read(value)
	return value
}

// TestDiskPressure follows a disk that fills up and is cleared again.
func TestDiskPressure(t *testing.T) {
	b, _ := openQuota(t, t.TempDir(), 0)
	ctx := t.Context()
	for _, key := range []string{"/registry/events/a/1", "/registry/leases/n/a", "/registry/pods/a/1"} {
		if _, err := b.Create(ctx, key, []byte("1"), 0); err != nil {
			t.Fatal(err)
		}
	}
	lease, err := revisionOf(b, t, "/registry/leases/n/a")
	if err != nil {
		t.Fatal(err)
	}

	b.SetPressure(store.Shed)
	if _, err := b.Create(ctx, "/registry/events/a/2", []byte("1"), 0); !errors.Is(err, rpctypes.ErrGRPCNoSpace) {
		t.Errorf("create an event while space is short: %v; want no space", err)
	}
	if _, err := b.Create(ctx, "/registry/pods/a/2", []byte("1"), 0); err != nil {
		t.Errorf("create a pod while space is short: %v; want success", err)
	}
	awaitNoEvents(t, b)

	b.SetPressure(store.Full)
	if _, err := b.Create(ctx, "/registry/configmaps/a/3", []byte("1"), 0); !errors.Is(err, rpctypes.ErrGRPCNoSpace) {
		t.Errorf("create on a full disk: %v; want no space", err)
	}
	if _, _, ok, err := b.Update(ctx, "/registry/leases/n/a", []byte("2"), lease, 0); err != nil || !ok {
		t.Errorf("renew a lease on a full disk: %t, %v; want success", ok, err)
	}
	for _, key := range []string{"/registry/leases/n/b", "/registry/masterleases/a"} {
		if _, err := b.Create(ctx, key, []byte("1"), 0); err != nil {
			t.Errorf("create %s on a full disk: %v; want success", key, err)
		}
	}
	if _, _, ok, err := b.Delete(ctx, "/registry/pods/a/2", 0); err != nil || !ok {
		t.Errorf("delete on a full disk: %t, %v; want success", ok, err)
	}

	b.SetPressure(store.Relaxed)
	if _, err := b.Create(ctx, "/registry/events/a/3", []byte("1"), 0); err != nil {
		t.Errorf("create once there is space: %v; want success", err)
	}
}

func revisionOf(b *store.Backend, t *testing.T, key string) (int64, error) {
	_, kv, err := b.Get(t.Context(), key, 0, true)
	if err != nil {
		return 0, err
	}
	return kv.ModRevision, nil
}

func configMap(i int) string { return fmt.Sprintf("/registry/configmaps/shop/%04d", i) }

// fillUp creates ConfigMaps until the store has no space, and returns how many.
func fillUp(t *testing.T, b *store.Backend, value []byte) int {
	t.Helper()
	for i := range 1000 {
		_, err := b.Create(t.Context(), configMap(i), value, 0)
		if errors.Is(err, rpctypes.ErrGRPCNoSpace) {
			return i
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Fatal("the store refuses nothing")
	return 0
}

// TestQuota fills the store, opens it again with a smaller quota, and gets out as an owner does.
func TestQuota(t *testing.T) {
	const quota, size = 4 << 20, 100 << 10
	const pod = "/registry/pods/shop/till"
	// The control plane holds objects uncompressed, so zeros count like noise.
	for name, value := range map[string][]byte{"noise": noise(size), "zeros": make([]byte, size)} {
		t.Run(name, func(t *testing.T) {
			ctx, dir := t.Context(), t.TempDir()
			b, stop := openQuota(t, dir, quota)
			for _, key := range []string{pod, "/registry/events/shop/1"} {
				if _, err := b.Create(ctx, key, nil, 0); err != nil {
					t.Fatal(err)
				}
			}
			written := fillUp(t, b, value)
			if written != quota/size+1 {
				t.Errorf("%d objects were accepted; want %d", written, quota/size+1)
			}
			awaitNoEvents(t, b)
			full := b.Usage()
			stop()

			b, _ = openQuota(t, dir, quota/4)
			if u := b.Usage(); u.Used != full.Used || u.Size != store.Full {
				t.Errorf("after a start: %+v; want a full store of %d bytes", u, full.Used)
			}
			if g, n := b.Largest(); g != (store.Group{Resource: "configmaps", Namespace: "shop"}) || n < quota {
				t.Errorf("Largest() = %+v, %d; want the ConfigMaps", g, n)
			}
			if _, err := b.Create(ctx, configMap(0), value, 0); !errors.Is(err, server.ErrKeyExists) {
				t.Errorf("create a key that exists: %v; want that it exists", err)
			}
			if _, kv, ok, err := b.Update(ctx, pod, value, 1, 0); err != nil || ok || kv == nil {
				t.Errorf("update at an old revision: %t, %v; want a failed comparison", ok, err)
			}
			revision, err := revisionOf(b, t, pod)
			if err != nil {
				t.Fatal(err)
			}
			if _, _, _, err := b.Update(ctx, pod, value, revision, 0); !errors.Is(err, rpctypes.ErrGRPCNoSpace) {
				t.Errorf("make an object large: %v; want no space", err)
			}
			if _, _, ok, err := b.Update(ctx, pod, []byte("deletionTimestamp"), revision, 0); err != nil || !ok {
				t.Errorf("begin to delete a pod: %t, %v; want success", ok, err)
			}
			for i := range written {
				if _, _, _, err := b.Delete(ctx, configMap(i), 0); err != nil {
					t.Fatalf("delete in a full store: %v", err)
				}
			}
			if _, err := b.Create(ctx, configMap(0), value, 0); err != nil || b.Usage().Size != store.Relaxed {
				t.Errorf("create after deleting: %v, %+v; want success at once", err, b.Usage())
			}
		})
	}
}

// TestHistoryOfLargeObjects updates one object until ten times the quota were written, in far fewer revisions than the history may
// have.
func TestHistoryOfLargeObjects(t *testing.T) {
	const quota, size = 4 << 20, 200 << 10
	b, _ := openQuota(t, t.TempDir(), quota)
	for i := range 10 * quota / size {
		if _, err := b.Put(t.Context(), configMap(0), noise(size), 0); err != nil {
			t.Fatalf("update %d: %v", i, err)
		}
	}
	if got, err := b.DbSize(t.Context()); err != nil || got > 2*quota {
		t.Errorf("the database has %d bytes, %v; the quota is %d", got, err, quota)
	}
	if _, _, err := b.Get(t.Context(), configMap(0), b.Head()-2, true); err != nil {
		t.Errorf("read a recent version: %v", err)
	}
}
