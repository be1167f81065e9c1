package space

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// DefaultReserve is enough for a snapshot, a few segments of dqlite and a compaction of a store of usual size.
	DefaultReserve = 64 << 20
	// A reserve takes at most one part in share of the file system, the reserve for a start one in startShare.
	share, startShare = 50, 25
)

// Reserve is a file that keeps space free for a clean stop, a snapshot or a compaction on a full disk. Its methods may be called
// at any time.
type Reserve struct {
	path  string
	share int64
	mu    sync.Mutex
	size  int64 // What it shall take.
}

// NewReserve returns the reserve in the file at path, and allocates it if there is space. Size 0 means DefaultReserve. It takes at
// most 2 % of the file system. After an error there is no reserve now, but Rebuild may succeed later.
func NewReserve(path string, size int64) (*Reserve, error) {
	if size == 0 {
		size = DefaultReserve
	}
	r := &Reserve{path: path, share: share, size: size}
	return r, r.Rebuild()
}

// StartReserve returns the reserve in the file at path that only a start on a full disk releases. A Monitor allocates it (see
// Monitor.KeepForStart). It is larger than the other one, so that the cluster works again after the start, and something can make
// space.
func StartReserve(path string) *Reserve {
	r := &Reserve{path: path, share: startShare, size: 3 * DefaultReserve}
	if u, err := Look(filepath.Dir(path)); err == nil { // Rebuild reports the error.
		r.size = min(r.size, u.Size/startShare)
	}
	return r
}

// Release frees the space.
func (r *Reserve) Release() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := os.Remove(r.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("release the reserve: %w", err)
	}
	return nil
}

// Rebuild allocates the space again. It does nothing if the reserve is complete.
func (r *Reserve) Rebuild() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.rebuild(); err != nil {
		return fmt.Errorf("reserve %d MiB in %s: %w", r.size>>20, r.path, err)
	}
	return nil
}

func (r *Reserve) rebuild() error {
	f, err := os.OpenFile(r.path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	var st unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &st); err != nil {
		return os.NewSyscallError("fstatfs", err)
	}
	r.size = min(r.size, int64(st.Blocks)*int64(st.Bsize)/r.share)
	if err := r.allocate(f); err != nil {
		// An incomplete reserve is of no use, and others need the space.
		return errors.Join(err, os.Remove(r.path))
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(r.path))
}

// allocate gives the file its size. It uses unwritten extents of ext4, XFS and btrfs, which take space but need no writes.
func (r *Reserve) allocate(f *os.File) error {
	if held(f) >= r.size {
		return nil
	}
	err := unix.Fallocate(int(f.Fd()), 0, 0, r.size)
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return os.NewSyscallError("fallocate", err)
	}
	block := make([]byte, 1<<20)
	for at := int64(0); at < r.size; at += int64(len(block)) {
		if _, err := f.WriteAt(block[:min(int64(len(block)), r.size-at)], at); err != nil {
			return err
		}
	}
	return nil
}

// Size returns how much the reserve should take.
func (r *Reserve) Size() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.size
}

// Held returns how much the reserve takes now.
func (r *Reserve) Held() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	f, err := os.Open(r.path)
	if err != nil {
		return 0
	}
	defer f.Close()
	return held(f)
}

// held is the space that a file takes, holes not counted.
func held(f *os.File) int64 {
	var st unix.Stat_t
	if unix.Fstat(int(f.Fd()), &st) != nil {
		return 0
	}
	const unit = 512 // Of st_blocks, whatever the file system's block size.
	return min(st.Blocks*unit, st.Size)
}
