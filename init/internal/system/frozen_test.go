package system

import (
	"slices"
	"strings"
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

// TestFrozenDirectories checks that each boot still makes the directories in which other releases keep their data.
func TestFrozenDirectories(t *testing.T) {
	for path := range strings.FieldsSeq(string(frozen.Read(t, "data/2.2/directories"))) {
		if !slices.Contains(directories(), directory{path, 0o700}) {
			t.Errorf("no boot makes %s, for root alone", path)
		}
	}
}
