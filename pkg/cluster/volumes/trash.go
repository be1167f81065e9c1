package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// The trash lies beside the volumes, so that a rename moves one there:
//
//	.trash/hours                   how long the machine has run with something in the trash
//	.trash/ID_HOURS_TIME/NAME      a deleted directory; HOURS is what the file hours said at the time
//	.trash/removing-ID/            what is being removed, and cannot be brought back any more
//
// Age is counted in hours of running, because the clock of a board may jump by years.
const (
	trashName      = ".trash"
	hoursName      = "hours"
	removingPrefix = "removing-"
	stampLayout    = "20060102T150405Z"
)

const (
	// KeepHours is how long a machine runs before it removes a deleted volume.
	KeepHours = 7 * 24
	// sweepInterval is shorter than the 10 s at which the kubelet looks for pods to evict.
	sweepInterval = 5 * time.Second
	// reservePercent of a disk's space and inodes must be free, or the trash gives way. The kubelet evicts pods at 5%.
	reservePercent = 10
	// The kubelet deletes unused images when less than imagePercent of the data partition is free. The trash gives way a little earlier.
	imagePercent = 20
	imageMargin  = 2
)

// entry is a directory in the trash that holds one deleted volume.
type entry struct {
	path, id string
	hours    int
	deleted  time.Time
}

// trash is the trash of one directory of volumes.
type trash struct {
	path     string
	hours    int
	entries  []entry  // the oldest first
	removing []string // paths
}

// readTrash reads the trash in dir. It is empty if there is none.
func readTrash(dir string) (trash, error) {
	t := trash{path: filepath.Join(dir, trashName)}
	files, err := os.ReadDir(t.path)
	if err != nil {
		return t, ignoreMissing(err)
	}
	for _, f := range files {
		path := filepath.Join(t.path, f.Name())
		if strings.HasPrefix(f.Name(), removingPrefix) {
			t.removing = append(t.removing, path)
		} else if e, ok := parseEntry(path); ok {
			t.entries = append(t.entries, e)
			t.hours = max(t.hours, e.hours)
		}
	}
	slices.SortFunc(t.entries, func(a, b entry) int { return cmp.Or(cmp.Compare(a.hours, b.hours), a.deleted.Compare(b.deleted)) })
	text, _ := os.ReadFile(filepath.Join(t.path, hoursName)) // without it, entries only stay longer
	counted, _ := strconv.Atoi(string(text))
	t.hours = max(t.hours, counted)
	return t, nil
}

func parseEntry(path string) (e entry, ok bool) {
	parts := strings.Split(filepath.Base(path), "_")
	if len(parts) != 3 {
		return e, false
	}
	hours, hoursErr := strconv.Atoi(parts[1])
	deleted, timeErr := time.Parse(stampLayout, parts[2])
	return entry{path, parts[0], hours, deleted}, hoursErr == nil && timeErr == nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Discard moves the directory at path into the trash beside it. A power cut leaves it whole in one of the two places. It is no
// error if the directory does not exist.
func Discard(path string, now time.Time) error {
	_, err := discard(path, now)
	return err
}

// discard returns the entry, which has no path if there was nothing to discard.
func discard(path string, now time.Time) (entry, error) {
	if _, err := os.Lstat(path); err != nil {
		return entry{}, ignoreMissing(err)
	}
	dir := filepath.Dir(path)
	t, err := readTrash(dir)
	if err != nil {
		return entry{}, err
	}
	e := entry{id: fmt.Sprintf("%08x", rand.Uint32())}
	e.path = filepath.Join(t.path, fmt.Sprintf("%s_%d_%s", e.id, t.hours, now.UTC().Format(stampLayout)))
	if err := os.MkdirAll(e.path, 0o700); err != nil {
		return entry{}, fmt.Errorf("move %s to the trash: %w", path, err)
	}
	if err := errors.Join(atomicfile.SyncDir(t.path), atomicfile.SyncDir(dir)); err != nil {
		return entry{}, err
	}
	return e, rename(path, filepath.Join(e.path, filepath.Base(path)))
}

// rename moves a directory, and flushes both parents to the disk.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from)))
}

// remove deletes the entry. It renames it first, so that nobody brings back a part of a volume.
func (e entry) remove() error {
	doomed := filepath.Join(filepath.Dir(e.path), removingPrefix+e.id)
	err := rename(e.path, doomed)
	if errors.Is(err, unix.ENOSPC) { // the disk has no room even for a name
		return os.RemoveAll(e.path)
	}
	if err != nil {
		return ignoreMissing(err)
	}
	return os.RemoveAll(doomed)
}

// KeepSweeping removes deleted volumes when they are old or their disk gets short, until ctx ends.
func KeepSweeping(ctx context.Context, log *slog.Logger) {
	hourBegan, reported := time.Now(), ""
	var g gauge
	dirs, listed := []string{Dir}, time.Time{}
	for {
		hourPassed := time.Since(hourBegan) >= time.Hour // by the monotonic clock
		if hourPassed {
			hourBegan = time.Now()
		}
		if file, err := os.Stat(ListPath); err == nil && !file.ModTime().Equal(listed) {
			l, _ := Load(ListPath) // a damaged one leaves only Dir
			dirs, listed = l.With(Dir).Dirs, file.ModTime()
		}
		var err error
		for _, dir := range dirs {
			err = errors.Join(err, sweep(dir, hourPassed, func(left []entry) bool { return g.isShort(ctx, dir, left) }, log))
		}
		if err != nil && err.Error() != reported {
			log.Error("deleted volumes not removed", "error", err)
			reported = err.Error()
		}
		if retry.Pause(ctx, sweepInterval) != nil {
			return
		}
	}
}

// sweep removes from the trash in dir what is too old, and then the oldest entries while short reports true.
func sweep(dir string, hourPassed bool, short func(left []entry) bool, log *slog.Logger) error {
	t, err := readTrash(dir)
	for _, path := range t.removing {
		err = errors.Join(err, os.RemoveAll(path))
	}
	if hourPassed && len(t.entries) > 0 {
		t.hours++
		err = errors.Join(err, atomicfile.Write(filepath.Join(t.path, hoursName), []byte(strconv.Itoa(t.hours)), 0o600))
	}
	for i, e := range t.entries {
		why := "it is old"
		if t.hours-e.hours <= KeepHours {
			if !short(t.entries[i:]) {
				break
			}
			why = "the disk is short of space"
		}
		name := e.volume()
		if failed := e.remove(); failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		log.Info("deleted volume removed from the trash", "volume", name, "cause", why)
	}
	return err
}

// volume returns the name of the entry's directory. It is "" after a power cut in Discard.
func (e entry) volume() string {
	files, err := os.ReadDir(e.path)
	if err != nil || len(files) == 0 {
		return ""
	}
	return files[0].Name()
}

// gauge finds out whether a disk needs the space of its trash. It remembers the sizes of entries, which do not change.
type gauge struct{ sizes map[string]int64 }

// isShort reports whether the file system of dir needs the space of these entries.
func (g *gauge) isShort(ctx context.Context, dir string, entries []entry) bool {
	var disk unix.Statfs_t
	if unix.Statfs(dir, &disk) != nil {
		return false
	}
	var here, data unix.Stat_t
	onDataPartition := unix.Stat(dir, &here) == nil && unix.Stat(Dir, &data) == nil && here.Dev == data.Dev
	return lacksRoom(disk, onDataPartition, func() uint64 { return uint64(g.measure(ctx, entries)) / uint64(disk.Bsize) })
}

// measure returns the bytes that the entries use.
func (g *gauge) measure(ctx context.Context, entries []entry) (total int64) {
	sizes := map[string]int64{}
	for _, e := range entries {
		size, known := g.sizes[e.path]
		if !known {
			if e.volume() == "" {
				continue // Discard has not filled it yet
			}
			size, _ = DiskUsage(ctx, e.path) // what can be read counts
		}
		sizes[e.path] = size
		total += size
	}
	g.sizes = sizes
	return total
}

// lacksRoom decides whether the trash must give way. trashBlocks returns its size. Images are a reason only if the trash makes the
// difference: on a disk that is too full for them anyway, removing a volume would save none.
func lacksRoom(disk unix.Statfs_t, onDataPartition bool, trashBlocks func() uint64) bool {
	below := func(free, percent uint64) bool { return free*100 < disk.Blocks*percent }
	if below(disk.Bavail, reservePercent) || disk.Ffree*100 < disk.Files*reservePercent {
		return true
	}
	if !onDataPartition {
		return false
	}
	for _, percent := range []uint64{imagePercent + imageMargin, imagePercent} {
		if below(disk.Bavail, percent) && !below(disk.Bavail+trashBlocks(), percent) {
			return true
		}
	}
	return false
}
