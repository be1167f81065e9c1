package healthwatch

import (
	"log/slog"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenRestart(t *testing.T) {
	const sample = "data/2.0/health.json"
	w, err := New(Options{Path: frozen.Place(t, sample, t.TempDir(), "health.json"), Log: slog.Default()})
	if err != nil {
		t.Fatal(err)
	}
	got := w.now
	if !got.Rebooted || got.Why != "the node was not ready" {
		t.Errorf("what New has read = %+v; want a restart with its reason", got)
	}
	frozen.Same(t, sample, got)
}
