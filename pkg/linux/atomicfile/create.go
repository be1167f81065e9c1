package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
)

// Create makes a new file of mode 0600 with what write writes, which may be large. The file gets its name only when it is complete and on
// the disk. Create never replaces a file: the error then matches fs.ErrExist.
//
// Until then the file has no name, so a kill or a power cut leaves nothing. FAT, NFS and macOS cannot do that. There it is called
// NAME.cairn-NUMBER.partial, and the next Create in that directory removes what was left.
func Create(path string, write func(*os.File) error) error { return create(path, write, openUnnamed) }

type existsError string

func (e existsError) Error() string { return string(e) + " exists: name a file that does not" }
func (e existsError) Unwrap() error { return fs.ErrExist }

// draft is a file that is being written.
type draft struct {
	*os.File
	// publish gives the file its name. The error wraps fs.ErrExist if somebody has taken that meanwhile.
	publish func() error
	// discard removes any other name.
	discard func()
}

func create(path string, write func(*os.File) error, unnamed func(path string) (draft, error)) error {
	exists := existsError(path)
	if _, err := os.Lstat(path); err == nil {
		return exists
	}
	dir := filepath.Dir(path)
	removeAbandoned(dir) // first, because they may be what fills the disk
	d, err := unnamed(path)
	if err != nil {
		d, err = openPartial(path)
	}
	if err != nil {
		return err
	}
	defer d.Close() // Sync reports what could not be written
	if err = write(d.File); err == nil {
		err = d.Sync()
	}
	if err == nil {
		err = d.publish()
	}
	d.discard()
	if errors.Is(err, fs.ErrExist) {
		return exists
	} else if err != nil {
		return err
	}
	if err := SyncDir(dir); !errors.Is(err, syscall.EINVAL) { // some file servers cannot flush a directory
		return err
	}
	return nil
}

// partialName matches the names that openPartial chooses, and those of no other program.
var partialName = regexp.MustCompile(`.\.cairn-\d+\.partial$`)

// openPartial opens a draft with a name of its own. Its lock tells removeAbandoned that somebody writes it.
func openPartial(path string) (draft, error) {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".cairn-*.partial")
	if err != nil {
		return draft{}, err
	}
	_ = lock(f) // where that fails, it also fails for removeAbandoned
	publish := func() error {
		err := os.Link(f.Name(), path)
		if err == nil || errors.Is(err, fs.ErrExist) {
			return err
		}
		return os.Rename(f.Name(), path) // FAT has no links
	}
	return draft{f, publish, func() { _ = os.Remove(f.Name()) }}, nil // or else the next Create does
}

// lock locks f until it is closed. It must be the descriptor that writes: on SMB a lock keeps all others from writing.
func lock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }

// removeAbandoned removes the drafts in dir that nobody writes any more. What it cannot remove does not keep a new file from being made.
func removeAbandoned(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !e.Type().IsRegular() || !partialName.MatchString(e.Name()) {
			continue
		}
		f, err := os.OpenFile(filepath.Join(dir, e.Name()), os.O_RDWR, 0)
		if err != nil {
			continue
		}
		if lock(f) == nil {
			_ = os.Remove(f.Name())
		}
		f.Close()
	}
}

// temporaryName matches the names that Write chooses.
var temporaryName = regexp.MustCompile(`^\.tmp-\d+$`)

// IsTemporary reports whether name is that of a file which Write or Create has not finished.
func IsTemporary(name string) bool {
	return temporaryName.MatchString(name) || partialName.MatchString(name)
}
