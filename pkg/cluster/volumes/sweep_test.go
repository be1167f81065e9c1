package volumes

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// smallDisk returns a file system of 1000 pages.
func smallDisk(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "nr_blocks=1000"); err != nil {
		t.Skipf("needs root: %v", err)
	}
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// leaveFree fills a smallDisk until so many pages are free.
func leaveFree(t *testing.T, dir string, pages int) {
	t.Helper()
	f, err := FileSystemOf(dir)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, "filler"), make([]byte, int(f.Free.Bytes)-pages*os.Getpagesize()), 0o600))
}

func TestSweep(t *testing.T) {
	const all = "pvc-3 orphaned, pvc-1 deleted, pvc-2 deleted"
	for _, tt := range []struct {
		name            string
		hours           int // that the file has; a with 1 page was deleted at 0, b with 61 pages at 10
		hourPassed      bool
		free            int // of 1000 pages
		want            string
		early, inTheWay string // claims
	}{
		{"young, whatever the clock said", 10, true, 500, all, "", ""},
		{"the last hour", KeepHours, false, 500, all, "", ""},
		{"one is old", KeepHours, true, 500, "pvc-3 orphaned, pvc-2 deleted", "", ""},
		{"both are old", KeepHours + 11, false, 500, "pvc-3 orphaned", "", ""},
		{"the count was lost", 0, true, 50, all, "", "shop/b"},
		{"short on the first day", 10, false, 50, all, "", "shop/b"},
		{"short in the last hour of the first day", 10 + leastHours, false, 50, all, "", "shop/b"},
		{"short after a day", 10 + leastHours, true, 50, "pvc-3 orphaned, pvc-1 deleted", "shop/b", ""},
		{"the older one is enough", 50, false, 99, "pvc-3 orphaned, pvc-2 deleted", "shop/a", ""},
		{"full", 10 + leastHours, true, 0, "pvc-3 orphaned, pvc-1 deleted", "shop/b", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := smallDisk(t)
			setHours := func(n int) {
				must(t, os.WriteFile(filepath.Join(dir, trashName, hoursName), []byte(strconv.Itoa(n)), 0o600))
			}
			must(t, Discard(fill(t, dir, "pvc-1_shop_a"), noon.AddDate(50, 0, 0)))
			setHours(10)
			b := fill(t, dir, "pvc-2_shop_b")
			must(t, os.WriteFile(filepath.Join(b, "big"), make([]byte, 60*os.Getpagesize()), 0o600))
			must(t, Discard(b, time.Unix(0, 0)))
			fill(t, dir, "pvc-3_shop_c")
			interrupted := filepath.Join(dir, trashName, removingPrefix+"1")
			must(t, os.Mkdir(interrupted, 0o700))
			setHours(tt.hours)
			leaveFree(t, dir, tt.free)

			early := ""
			s := Sweeper{Log: slog.New(slog.DiscardHandler), RemovedEarly: func(d Directory) { early += d.ClaimName() }}
			problems, err := s.sweep(t.Context(), dir, tt.hourPassed)
			must(t, err)
			if got := states(t, List{Node: "till", Dirs: []string{dir}}); got != tt.want || early != tt.early {
				t.Errorf("left: %s, removed early: %q; want %s, and %q", got, early, tt.want, tt.early)
			}
			if (len(problems) > 0) != (tt.inTheWay != "") || len(problems) > 0 && !strings.Contains(problems[0].Text, " of "+tt.inTheWay+" for") {
				t.Errorf("problems: %v; want one for %q", problems, tt.inTheWay)
			}
			if _, err := os.Stat(interrupted); err == nil {
				t.Error("an interrupted removal was not finished")
			}
		})
	}
}

func TestRelief(t *testing.T) {
	for _, tt := range []struct {
		name      string
		free      Room // of 1000
		hasImages bool
		trash     []Room // the oldest first
		want      string // their places
	}{
		{"room", Room{220, 100}, true, []Room{{500, 500}}, ""},
		{"images are next", Room{219, 900}, true, []Room{{500, 1}}, "0"},
		{"images go because of the trash", Room{150, 900}, true, []Room{{60, 1}}, "0"},
		{"images go anyway", Room{150, 900}, true, []Room{{10, 1}}, ""},
		{"another disk has no images", Room{150, 900}, false, []Room{{500, 1}}, ""},
		{"a small volume ends nothing", Room{50, 900}, true, []Room{{1, 1}}, ""},
		{"nor on a full disk", Room{0, 900}, false, []Room{{1, 1}, {8, 1}}, ""},
		{"it ends the evictions at least", Room{30, 900}, true, []Room{{25, 1}}, "0"},
		{"small ones stay beside a large one", Room{50, 900}, false, []Room{{1, 1}, {60, 1}, {1, 1}}, "1"},
		{"the oldest that are enough", Room{50, 900}, false, []Room{{30, 1}, {30, 1}, {300, 1}}, "01"},
		{"few inodes", Room{900, 50}, true, []Room{{500, 2}, {1, 60}}, "1"},
		{"few inodes, and the trash has none", Room{900, 50}, true, []Room{{500, 2}}, ""},
	} {
		var entries []entry
		for i := range tt.trash {
			entries = append(entries, entry{hours: i})
		}
		disk, got := FileSystem{Size: Room{1000, 1000}, Free: tt.free}, ""
		for _, e := range relief(disk.shortages(tt.hasImages), entries, func(e entry) Room { return tt.trash[e.hours] }) {
			got += fmt.Sprint(e.hours)
		}
		if got != tt.want {
			t.Errorf("%s: removes %q; want %q", tt.name, got, tt.want)
		}
	}
}

func TestDiskUsage(t *testing.T) {
	dir := smallDisk(t)
	path := fill(t, dir, "pvc-1_shop_a/deep")
	for i := range 600 {
		must(t, os.WriteFile(filepath.Join(path, fmt.Sprint(i)), []byte("x"), 0o600))
	}
	must(t, os.Link(filepath.Join(path, "sold"), filepath.Join(path, "again")))
	must(t, os.Symlink(fill(t, dir, "pvc-2_shop_b"), filepath.Join(path, "other")))
	must(t, os.Truncate(filepath.Join(path, "0"), 1<<30))
	want := Room{Bytes: 601 * int64(os.Getpagesize()), Inodes: 604}
	if got, err := DiskUsage(t.Context(), filepath.Dir(path)); err != nil || got != want {
		t.Errorf("DiskUsage = %+v, %v; want %+v", got, err, want)
	}
}

func TestCheckDiscard(t *testing.T) {
	dir, noTrash := t.TempDir(), t.TempDir()
	must(t, os.WriteFile(filepath.Join(noTrash, trashName), nil, 0o600))
	for path, refused := range map[string]bool{
		fill(t, dir, "pvc-1"): false, filepath.Join(dir, "pvc-2"): false, fill(t, noTrash, "pvc-3"): true, smallDisk(t): true,
	} {
		if err := CheckDiscard(path); (err != nil) != refused {
			t.Errorf("CheckDiscard(%s) = %v; want a refusal: %v", path, err, refused)
		}
	}
}
