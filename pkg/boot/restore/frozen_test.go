package restore

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenPlan(t *testing.T) {
	const sample = "data/2.0/restore.json"
	root := t.TempDir()
	frozen.Place(t, sample, root, "var/lib/cairn/restore/plan.json")
	got, err := Load(root)
	if err != nil || !got.Ready || got.Replaced() != "/var/lib/cairn/replaced/20270107T214414Z" {
		t.Errorf("Load = %+v, %v; want a ready plan of 2027-01-07", got, err)
	}
	frozen.Same(t, sample, got)
}
