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
