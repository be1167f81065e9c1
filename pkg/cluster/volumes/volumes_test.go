package volumes

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fill creates the directory of a volume with one file, and returns its path.
func fill(t *testing.T, dir, name string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	must(t, os.MkdirAll(path, 0o755))
	must(t, os.WriteFile(filepath.Join(path, "sold"), []byte("12 rolls"), 0o644))
	return path
}

// states returns "NAME STATE" of all directories.
func states(t *testing.T, l List) string {
	t.Helper()
	dirs, err := l.Scan()
	must(t, err)
	var all []string
	for _, d := range dirs {
		all = append(all, d.Name+" "+string(d.State))
	}
	return strings.Join(all, ", ")
}

func TestList(t *testing.T) {
	path := filepath.Join(t.TempDir(), "volumes.json")
	if _, err := Load(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Load of no file = %v; want fs.ErrNotExist", err)
	}
	l := List{Node: "till", Volumes: []Volume{{Name: "pvc-1", Backup: true}}, Dirs: []string{Dir}}
	must(t, l.Save(path))
	first, err := os.Stat(path)
	must(t, err)
	must(t, l.Save(path))
	if second, err := os.Stat(path); err != nil || !os.SameFile(first, second) {
		t.Errorf("the same list was written again (%v)", err)
	}
	got, err := Load(path)
	if diff := cmp.Diff(l, got); err != nil || diff != "" {
		t.Errorf("Load: %v\n%s", err, diff)
	}
	must(t, Retire(path))
	if got, err := Load(path); err != nil || !cmp.Equal(got, List{Dirs: l.Dirs}) {
		t.Errorf("after Retire: %+v, %v; want only Dirs", got, err)
	}
}

func TestSweep(t *testing.T) {
	const all = "pvc-3 orphaned, pvc-1 deleted, pvc-2 deleted"
	for _, tt := range []struct {
		name       string
		hours      int // that the file has; pvc-1 was deleted at 0, pvc-2 at 10
		hourPassed bool
		shortFor   int // removals
		want       string
	}{
		{"young, whatever the clock said", 10, true, 0, all},
		{"the last hour", KeepHours, false, 0, all},
		{"one is old", KeepHours, true, 0, "pvc-3 orphaned, pvc-2 deleted"},
		{"both are old", KeepHours + 11, false, 0, "pvc-3 orphaned"},
		{"the count was lost", 0, true, 0, all},
		{"short until one is gone", 10, false, 1, "pvc-3 orphaned, pvc-2 deleted"},
		{"short for good", 10, false, 9, "pvc-3 orphaned"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			setHours := func(n int) {
				must(t, os.WriteFile(filepath.Join(dir, trashName, hoursName), []byte(strconv.Itoa(n)), 0o600))
			}
			must(t, Discard(fill(t, dir, "pvc-1_shop_a"), noon))
			setHours(10)
			must(t, Discard(fill(t, dir, "pvc-2_shop_b"), time.Unix(0, 0)))
			fill(t, dir, "pvc-3_shop_c")
			interrupted := fill(t, dir, filepath.Join(trashName, removingPrefix+"1"))
			setHours(tt.hours)
			left := tt.shortFor
			must(t, sweep(dir, tt.hourPassed, func([]entry) bool { left--; return left >= 0 }, slog.New(slog.DiscardHandler)))
			if got := states(t, List{Node: "till", Dirs: []string{dir}}); got != tt.want {
				t.Errorf("left: %s; want %s", got, tt.want)
			}
			if _, err := os.Stat(interrupted); err == nil {
				t.Error("an interrupted removal was not finished")
			}
		})
	}
}

func TestLacksRoom(t *testing.T) {
	for _, tt := range []struct {
		name                    string
		free, freeInodes, trash uint64 // of 1000
		data, want              bool
	}{
		{"room", 220, 100, 500, true, false},
		{"images are next", 219, 900, 500, true, true},
		{"images go because of the trash", 150, 900, 60, true, true},
		{"images go anyway", 150, 900, 10, true, false},
		{"a small trash makes no difference", 210, 900, 1, true, false},
		{"another disk has no images", 150, 900, 500, false, false},
		{"pods are next", 99, 900, 1, true, true},
		{"another disk is full", 99, 900, 1, false, true},
		{"few inodes", 900, 99, 1, true, true},
	} {
		disk := unix.Statfs_t{Blocks: 1000, Bavail: tt.free, Files: 1000, Ffree: tt.freeInodes}
		if got := lacksRoom(disk, tt.data, func() uint64 { return tt.trash }); got != tt.want {
			t.Errorf("%s: lacksRoom = %v; want %v", tt.name, got, tt.want)
		}
	}
}

func TestMeasure(t *testing.T) {
	dir := t.TempDir()
	path := fill(t, dir, "pvc-1_shop_a")
	must(t, os.WriteFile(filepath.Join(path, "big"), make([]byte, 1<<20), 0o644))
	must(t, Discard(path, noon))
	trash, err := readTrash(dir)
	must(t, err)
	var g gauge
	for range 2 { // the second time from memory
		if got := g.measure(t.Context(), trash.entries); got>>20 != 1 {
			t.Errorf("measure = %d; want 1 MiB and a little", got)
		}
	}
}

// shop returns the list of a machine with a directory in each state.
func shop(t *testing.T) List {
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "k3s")
	must(t, os.Symlink(dir, link))
	fill(t, dir, "pvc-1_shop_bound")
	fill(t, dir, "pvc-4_shop_orphan")
	fill(t, dir, ".restore_shop_x")
	fill(t, dir, "my_own_files")
	must(t, Discard(fill(t, dir, "pvc-5_shop_deleted"), noon))
	return List{
		Node: "till", Dirs: []string{dir},
		Volumes: []Volume{
			{Name: "pvc-1", Namespace: "shop", Claim: "bound", Node: "till", Path: filepath.Join(link, "pvc-1_shop_bound")},
			{Name: "pvc-2", Namespace: "shop", Claim: "moved", Node: "hub", Path: fill(t, dir, "pvc-2_shop_moved")},
		},
		Unbound: []Volume{{Name: "pvc-3", Node: "till", Path: fill(t, dir, "pvc-3_shop_retained")}},
	}
}

func TestRemove(t *testing.T) {
	const all = "pvc-1 bound, pvc-2 elsewhere, pvc-3 released, pvc-4 orphaned, pvc-5 deleted"
	for _, tt := range []struct{ ref, gone, refusal string }{
		{"pvc-1", "", "delete the claim first"},
		{"shop/bound", "", "has no deleted or orphaned volume"},
		{"shop/moved", "pvc-2 elsewhere, ", ""},
		{"pvc-3", "", "kubectl delete pv pvc-3"},
		{"pvc-4", "pvc-4 orphaned, ", ""},
		{"shop/deleted", ", pvc-5 deleted", ""},
		{"own/files", "", "has no deleted or orphaned volume"},
	} {
		l := shop(t)
		dirs, _ := l.Scan()
		d, err := Find(dirs, tt.ref)
		if err == nil {
			err = d.Remove(noon)
		}
		if (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("remove %s = %v; want the refusal %q", tt.ref, err, tt.refusal)
		}
		if got, want := states(t, l), strings.Replace(all, tt.gone, "", 1); got != want {
			t.Errorf("after remove %s: %s; want %s", tt.ref, got, want)
		}
	}
	l := shop(t)
	must(t, Discard(fill(t, l.Dirs[0], "pvc-6_shop_deleted"), noon))
	dirs, _ := List{Dirs: l.Dirs}.Scan()
	if err := dirs[0].Remove(noon); err == nil {
		t.Error("a machine without a list removed a directory")
	}
	if d, err := Find(dirs, "shop/deleted"); err == nil {
		t.Errorf("Find chose %s of two directories", d.ID)
	}
}

func TestProblems(t *testing.T) {
	for _, tt := range []struct {
		name    string
		volume  Volume // of shop/CLAIM; a relative path is in the default directory
		waiting string
		want    string
	}{
		{"present", Volume{Name: "pvc-1", Claim: "bound", Node: "till", Path: "pvc-1_shop_bound"}, "", `^$`},
		{"of another node", Volume{Name: "pvc-9", Claim: "a", Node: "hub", Path: "pvc-9_shop_a"}, "", `^$`},
		{"missing", Volume{Name: "pvc-9", Claim: "a", Node: "till", Path: "pvc-9_shop_a"}, "", `shop/a is missing.*: To start .*create-empty shop/a`},
		{"missing, in backups", Volume{Name: "pvc-9", Claim: "a", Node: "till", Path: "pvc-9_shop_a", Backup: true}, "", `Restore a backup`},
		{"not mounted", Volume{Name: "pvc-9", Claim: "a", Node: "till", Path: "/none/pvc-9_shop_a"}, "", `Mount the disk with /none\. .*create-empty`},
		{"in the trash", Volume{Name: "pvc-5", Claim: "deleted", Node: "till", Path: "pvc-5_shop_deleted"}, "", `volumes restore [0-9a-f]{8}`},
		{"under another name", Volume{Name: "pvc-9", Claim: "orphan", Node: "till", Path: "pvc-9_shop_orphan"}, "", `volumes restore pvc-4`},
		{"disk moved", Volume{Name: "pvc-2", Claim: "moved", Node: "hub", Path: "pvc-2_shop_moved", NodeGone: true}, "", `volumes move shop/moved till`},
		{"a second copy", Volume{Name: "pvc-2", Claim: "moved", Node: "hub", Path: "pvc-2_shop_moved"}, "", `: If hub has the directory too, compare.*move shop/moved till.*remove pvc-2`},
		{"a path that a node made up", Volume{Name: "etc", Claim: "a", Node: "hub", Path: "/etc"}, "", `^$`},
		{"node gone", Volume{Name: "pvc-9", Claim: "a", Node: "hub", Path: "pvc-9_shop_a", NodeGone: true}, "", `node hub, which does not exist.*create-empty shop/a`},
		{"node gone, made up", Volume{Name: "etc", Claim: "a", Node: "hub", Path: "/etc", NodeGone: true}, "", `kubectl delete pvc -n shop a`},
		{"began anew elsewhere", Volume{Name: "pvc-9", Claim: "orphan", Node: "hub", Path: "pvc-9_shop_orphan"}, "", `new volume on hub.*move shop/orphan till`},
		{"waits beside old files", Volume{Node: "hub"}, "shop/orphan", `shop/orphan waits.*restore pvc-4`},
		{"waits after a deletion", Volume{Node: "hub"}, "shop/deleted", `^$`},
	} {
		l, v := shop(t), tt.volume
		if v.Namespace = "shop"; !filepath.IsAbs(v.Path) {
			v.Path = filepath.Join(l.Dirs[0], v.Path)
		}
		l.Volumes, l.Waiting = []Volume{v}, strings.Fields(tt.waiting)
		got := ""
		for _, p := range l.Problems() {
			got += p.Text + ": " + p.Advice
		}
		if !regexp.MustCompile(tt.want).MatchString(got) {
			t.Errorf("%s: problems %q; want %s", tt.name, got, tt.want)
		}
	}
}
