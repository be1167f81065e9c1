package schedule

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenRecord(t *testing.T) {
	const sample = "data/2.0/backups.json"
	root := t.TempDir()
	frozen.Place(t, sample, root, "var/lib/cairn/node/backup.json")
	got := Machine{Root: root}.Record()
	if got.Count != 4 || got.Last.Name != "n12-4.age" {
		t.Errorf("Record = %+v; want four backups, the last n12-4.age", got)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenRecordSetAside(t *testing.T) {
	const sample = "data/2.6/backups.json"
	root := t.TempDir()
	frozen.Place(t, sample, root, "var/lib/cairn/node/backup.json")
	got := Machine{Root: root}.Record()
	if got.Last.Predecessor != "n12-4.age" || len(got.Last.LeftOut) != 2 {
		t.Errorf("Record = %+v; want a backup that was set aside for n12-4.age, and leaves two things out", got)
	}
	frozen.Same(t, sample, got)
}
