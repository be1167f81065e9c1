package storage

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// TestRunLeavesSchemeAlone checks that Run registers no types. The kubelet decodes with the same scheme at that time.
func TestRunLeavesSchemeAlone(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	dir, client := t.TempDir(), fake.NewClientset()
	k := NewKeeper(ctx, Options{
		Client: client, Node: "till", Server: true, Dir: dir,
		ListPath: filepath.Join(dir, "list"), Socket: filepath.Join(dir, "socket"), Log: slog.New(slog.DiscardHandler),
	})
	if sent := client.Actions(); len(sent) > 0 {
		t.Errorf("NewKeeper sent %v; want no request before Run", sent)
	}

	global := scheme.Scheme
	defer func() { scheme.Scheme = global }()
	scheme.Scheme = runtime.NewScheme()
	go func() {
		_ = retry.Poll(ctx, time.Millisecond, func(context.Context) bool { // it fails once the test has ended
			_, err := os.Stat(k.ListPath)
			return err == nil
		})
		cancel()
	}()
	if err := k.Run(ctx); err != nil {
		t.Fatal(err)
	}
	if types := scheme.Scheme.AllKnownTypes(); len(types) > 0 {
		t.Errorf("Run added %d types to client-go's global scheme", len(types))
	}
}
