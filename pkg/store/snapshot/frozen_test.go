package snapshot

import (
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenNote(t *testing.T) {
	const sample = "data/2.0/snapshot-note.json"
	var got note
	frozen.Decode(t, sample, &got)
	if got.Revision != 475 || got.Keys != 300 {
		t.Errorf("the note = %+v; want 300 keys at revision 475", got)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenSnapshot(t *testing.T) {
	got, err := Verify(frozen.Place(t, "data/2.0/snapshot.db", t.TempDir(), "snapshot.db"))
	if err != nil || got.Revision != 1 || got.Keys != 1 || got.Time.UTC().Format(time.DateTime) != "2027-01-07 21:44:16" {
		t.Errorf("Verify = %+v, %v; want one key at revision 1, of 2027-01-07 21:44:16", got, err)
	}
}
