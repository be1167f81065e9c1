package bootloader

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Files on CAIRN_SYS; package bootargs has three more. Each is one sector long and is only ever overwritten in
// place: a rename or a truncation would also change the FAT and the folder, and a
// power cut between those writes could lose the file.
const (
	State1   = "cairn/state1.env"   // one copy of the slot state
	State2   = "cairn/state2.env"   // the other copy
	Trial    = "cairn/trial.env"    // the report of a trial boot
	Watchdog = "cairn/watchdog.env" // how GRUB arms the watchdog for a trial
)

// HeaderCopy is the file on CAIRN_SYS with a copy of the data partition's LUKS2 header, or zeros. It is overwritten in place, too.
const HeaderCopy = "cairn/header.img"

// Installed is the file on CAIRN_SYS that marks a disk which "cairnctl install" has written.
const Installed = "cairn/installed"

const (
	maxSize  = 64 << 10         // read at most this much of a file that should be one sector long
	lockTime = 10 * time.Second // wait at most this long for another process
)

// Errors that callers tell apart.
var (
	ErrBusy     = errors.New("another process has been writing to the boot selector's files for too long")
	ErrReadBack = errors.New("the file system did not keep what was written")
)

// Disk is a mounted CAIRN_SYS. Names are slash-separated paths. Call Read and
// Overwrite only within Do.
type Disk interface {
	// Do calls f while nobody else reads or writes. If change is true, the file
	// system is writable meanwhile.
	Do(change bool, f func() error) error
	// Read returns a file's content. A missing file is empty.
	Read(name string) ([]byte, error)
	// Overwrite replaces a file's content in place, flushes it and reads it
	// back. After a power cut the sector holds the old content, the new content,
	// or the beginning of the new and the rest of the old one.
	Overwrite(name string, data []byte) error
}

// Dir is the Disk below a directory. A change makes a read-only file system
// writable for its duration.
type Dir struct {
	Path string // where CAIRN_SYS is mounted

	writable func() (restore func() error, err error) // of tests; nil: remount
}

var _ Disk = Dir{}

// Do implements Disk. It locks the directory; the kernel drops the lock when the
// process ends.
func (d Dir) Do(change bool, f func() error) (err error) {
	unlock, err := lock(d.Path, lockTime)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	if !change {
		return f()
	}
	writable := d.writable
	if writable == nil {
		writable = func() (func() error, error) { return remount(d.Path) }
	}
	restore, err := writable()
	if err != nil {
		return err
	}
	return errors.Join(f(), restore())
}

// lock locks a directory. flock(2) has no time limit, so a goroutine waits for it.
// After the limit, that goroutine releases the lock as soon as it gets it. A library that polls would let waiters starve.
func lock(dir string, limit time.Duration) (unlock func() error, err error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	got := make(chan error, 1)
	go func() {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX)
		for errors.Is(err, unix.EINTR) {
			err = unix.Flock(int(f.Fd()), unix.LOCK_EX)
		}
		got <- err
	}()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case err := <-got:
		if err != nil {
			return nil, errors.Join(fmt.Errorf("lock %s: %w", dir, err), f.Close())
		}
		return f.Close, nil
	case <-timer.C:
		go func() {
			<-got
			_ = f.Close()
		}()
		return nil, fmt.Errorf("lock %s: %w", dir, ErrBusy)
	}
}

// Read implements Disk. Anything but a regular file is empty.
func (d Dir) Read(name string) ([]byte, error) {
	f, err := os.Open(filepath.Join(d.Path, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(f, maxSize))
}

// Overwrite implements Disk. It creates or truncates a file only if that is
// missing, of another length or not a regular file: then it holds no state to lose.
func (d Dir) Overwrite(name string, data []byte) (err error) {
	path := filepath.Join(d.Path, name)
	info, err := makeWay(path)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if _, err := f.WriteAt(data, 0); err != nil {
		return err
	}
	// GRUB would read the rest behind the state as variables, and does not write to
	// a file that does not end in padding.
	if info != nil && info.Size() > int64(len(data)) {
		if err := f.Truncate(int64(len(data))); err != nil {
			return err
		}
	}
	// Flushing a file writes its entry before the allocation table, so the entry could name free clusters. Flushing the
	// folder writes the table without the file's new size.
	if info == nil || info.Size() < int64(len(data)) {
		if err := atomicfile.SyncDir(filepath.Dir(path)); err != nil {
			return err
		}
	}
	if err := f.Sync(); err != nil {
		return err
	}
	back := make([]byte, len(data))
	if _, err := f.ReadAt(back, 0); err != nil {
		return err
	}
	if !bytes.Equal(back, data) {
		return fmt.Errorf("%s: %w", path, ErrReadBack)
	}
	return nil
}

// makeWay removes anything but a regular file from path, and creates its folder.
// It returns the file that is at path, or nil.
func makeWay(path string) (fs.FileInfo, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, os.MkdirAll(filepath.Dir(path), 0o755)
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, RemoveAll(path)
	}
	return info, nil
}

// RemoveAll is os.RemoveAll for CAIRN_SYS; call it within Do. FAT has no journal, and Linux may write the allocation table before
// the folder. After a power cut between the two, the folder names free clusters: the next new file gets them, and a second
// removal makes the file system read-only. So each name is gone from the disk before its clusters are freed, and a power cut
// can only lose those of one file.
func RemoveAll(path string) (err error) {
	f, err := os.OpenFile(path, unix.O_PATH|unix.O_NOFOLLOW, 0) // its clusters stay in use until it is closed
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		entries, err := os.ReadDir(path)
		for _, e := range entries {
			err = errors.Join(err, RemoveAll(filepath.Join(path, e.Name())))
		}
		if err != nil {
			return err
		}
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}
