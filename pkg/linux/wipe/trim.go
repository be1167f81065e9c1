package wipe

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// trimStep is how many bytes of a file system one request covers.
const trimStep = 256 << 20

// Trim discards the free blocks of the ext4 file system that is mounted at dir, as fstrim(8) does. It does nothing if the disk cannot
// discard, or if dir is only a folder of a file system.
func Trim(dir string) error {
	return trim(dir, func(time.Duration) error { return nil })
}

// TrimGently is Trim for a disk in use. Many cards do nothing else while they discard, so it leaves the disk alone for three quarters
// of the time. It returns ctx's error if ctx ends first.
func TrimGently(ctx context.Context, dir string) error {
	return trim(dir, func(took time.Duration) error { return retry.Pause(ctx, 3*took) })
}

// trim calls after when a step is done, and ends with its error.
func trim(dir string, after func(took time.Duration) error) error {
	const fitrim, rootInode = 0xc0185879, 2
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close() // read only
	var folder unix.Stat_t
	var system unix.Statfs_t
	if err := errors.Join(unix.Fstat(int(f.Fd()), &folder), unix.Fstatfs(int(f.Fd()), &system)); err != nil {
		return err
	}
	if system.Type != unix.EXT4_SUPER_MAGIC || folder.Ino != rootInode {
		return nil
	}
	if err := unix.Syncfs(int(f.Fd())); err != nil { // blocks are free only after the journal's commit
		return err
	}
	for start := uint64(0); ; start += trimStep {
		begin := time.Now()
		step := struct{ start, length, minimum uint64 }{start: start, length: trimStep}
		err := ioctl(f, fitrim, unsafe.Pointer(&step))
		pastEnd := start > 0 && errors.Is(err, unix.EINVAL) // statfs does not tell the end: it leaves out the metadata
		if pastEnd || errors.Is(err, unix.EOPNOTSUPP) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("discard the free blocks of %s: %w", dir, err)
		}
		if err := after(time.Since(begin)); err != nil {
			return err
		}
	}
}
