package volumes

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cairn-os/cairn/pkg/problem"
)

func TestSupersede(t *testing.T) {
	for _, tt := range []struct {
		name   string
		state  State
		record *Claim
		id     string
		want   bool
	}{
		{"its machine has returned", Elsewhere, &Claim{}, "b", true},
		{"it came from an earlier recovery", Elsewhere, &Claim{Recovery: "a"}, "b", true},
		{"its machine has a new name", Elsewhere, &Claim{Recovery: "b"}, "b", false},
		{"its volume was only moved", Elsewhere, &Claim{Recovery: "a"}, "", false},
		{"nothing is known of it", Elsewhere, nil, "b", false},
		{"it is in use", Bound, &Claim{}, "b", false},
	} {
		l := List{Node: "till", Dirs: []string{smallDisk(t)}}
		d := Directory{State: tt.state, Path: fill(t, l.Dirs[0], "pvc-1_shop_db")}
		if tt.record != nil {
			must(t, WriteClaim(d.Path, *tt.record))
		}
		moved, err := d.Supersede(tt.id, noon)
		if must(t, err); moved != tt.want || (states(t, l) == "pvc-1 deleted") != tt.want {
			t.Errorf("%s: Supersede = %v, and leaves %s; want %v", tt.name, moved, states(t, l), tt.want)
		}
		if !moved {
			continue
		}
		must(t, os.WriteFile(filepath.Join(l.Dirs[0], trashName, hoursName), []byte("9999"), 0o600))
		leaveFree(t, l.Dirs[0], 0)
		_, err = (&Sweeper{Log: slog.New(slog.DiscardHandler)}).sweep(t.Context(), l.Dirs[0], true)
		must(t, err)
		if found := l.Problems(); len(found) != 1 || found[0].Code != problem.VolumeSuperseded {
			t.Errorf("%s: after a year on a full disk the problems are %v; want the files in the trash", tt.name, found)
		}
	}
}

func TestPlaceRecovered(t *testing.T) {
	l := List{Dirs: []string{t.TempDir()}}
	v := Volume{Name: "pvc-1", Path: filepath.Join(l.Dirs[0], "pvc-1_shop_db")}
	stage := func(id string) string { return fill(t, l.Dirs[0], filepath.Base(StagedPath(v.Name, v.Path, id))) }
	place := func(id string, want bool) {
		t.Helper()
		if placed, err := l.PlaceRecovered(v, id); placed != want || err != nil {
			t.Errorf("PlaceRecovered(%s) = %v, %v; want %v", id, placed, err, want)
		}
	}
	stage("a")
	place("b", false)
	place("a", true)
	place("a", false)
	late := stage("b")
	place("b", false) // the directory is there
	if got := states(t, l); got != "pvc-1 unknown" || !slices.Equal(l.Staged(), []string{late}) {
		t.Errorf("the disk has %s and %v; want the volume, and %s", got, l.Staged(), late)
	}
}
