package volumes

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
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
	// leastHours is how long it runs before it removes one from a disk that is short of room.
	leastHours = 24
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

// CheckDiscard returns an error if Discard could not keep the directory at path. It changes nothing.
func CheckDiscard(path string) error {
	var dir unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, 0, &dir); err != nil {
		return ignoreMissing(&fs.PathError{Op: "statx", Path: path, Err: err})
	}
	if dir.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return fmt.Errorf("%s is a mount point, so its files cannot go to the trash; unmount it first", path)
	}
	if _, err := readTrash(filepath.Dir(path)); err != nil {
		return fmt.Errorf("the files of %s cannot go to the trash: %w", path, err)
	}
	return nil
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
	_ = t.saveHours() // so that the file is there when the disk is full; without it, entries only stay longer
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

// describe returns the entry's volume.
func (e entry) describe() Directory {
	d := describe(filepath.Join(e.path, e.volume()))
	d.ID, d.State, d.Deleted = e.id, Deleted, e.deleted
	d.Superseded = e.superseded()
	return d
}

// superseded reports whether only the owner may remove the entry: see Directory.Supersede.
func (e entry) superseded() bool {
	record, _ := ReadClaim(filepath.Join(e.path, e.volume()))
	return record.Superseded
}

// volume returns the name of the entry's directory. It is "" after a power cut in Discard.
func (e entry) volume() string {
	files, err := os.ReadDir(e.path)
	if err != nil || len(files) == 0 {
		return ""
	}
	return files[0].Name()
}
