package system

import (
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenRepairs(t *testing.T) {
	const sample = "data/2.0/disk-repairs.json"
	var e diskErrors
	if err := e.note(frozen.Place(t, sample, t.TempDir(), repairsFile), time.Now()); err != nil || len(e.repairs) != 1 {
		t.Errorf("note = %v, with the repairs %v; want one", err, e.repairs)
	}
	frozen.Same(t, sample, e.repairs)
}
