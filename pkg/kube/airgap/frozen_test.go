package airgap

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenState(t *testing.T) {
	const sample = "data/2.0/images.json"
	got := (&Importer{State: frozen.Place(t, sample, t.TempDir(), "images.json"), Log: slog.Default()}).load()
	if !slices.Equal(got["/var/lib/cairn/images/till.tar"].Images, []string{"example.com/till:1"}) {
		t.Errorf("load = %+v; want the image of till.tar", got)
	}
	frozen.Same(t, sample, got)
}
