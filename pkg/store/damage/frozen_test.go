package damage

import (
	"path/filepath"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenMark(t *testing.T) {
	const sample = "data/2.0/mark.json"
	got, err := ReadMark(filepath.Dir(frozen.Place(t, sample, t.TempDir(), "mark.json")))
	if err != nil || got.Index != 1 || got.Term != 1 {
		t.Errorf("ReadMark = %+v, %v; want index 1 of term 1", got, err)
	}
	frozen.Same(t, sample, got)
}
