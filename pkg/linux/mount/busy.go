package mount

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// A file system can be busy though the caller has closed all its files. A child that another goroutine has forked
// meanwhile holds a copy of each descriptor until its exec; see fork(2), and https://go.dev/issue/22315.
const (
	busyPatience = 3 * time.Second // how long to wait for such a child
	busyPause    = 10 * time.Millisecond
)

// Unmount unmounts the file system at target; see umount(2). While it is busy, Unmount tries again for 3 s.
// After that the error wraps unix.EBUSY.
func Unmount(target string) error {
	if err := whileBusy(func() error { return unix.Unmount(target, 0) }); err != nil {
		return fmt.Errorf("unmount %s: %w", target, err)
	}
	return nil
}

// ReadOnly remounts the file system at target read-only, with these other flags of mount(2). While a file is open for
// writing, ReadOnly tries again for 3 s. After that the error wraps unix.EBUSY.
func ReadOnly(target string, flags uintptr) error {
	flags |= unix.MS_REMOUNT | unix.MS_RDONLY
	if err := whileBusy(func() error { return unix.Mount("", target, "", flags, "") }); err != nil {
		return fmt.Errorf("make %s read-only: %w", target, err)
	}
	return nil
}

// whileBusy repeats attempt as long as it returns EBUSY, at most for busyPatience.
func whileBusy(attempt func() error) error {
	ctx, cancel := context.WithTimeout(context.Background(), busyPatience)
	defer cancel()
	for {
		err := attempt()
		if !errors.Is(err, unix.EBUSY) || retry.Pause(ctx, busyPause) != nil {
			return err
		}
	}
}
