package atomicfile

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// openUnnamed opens a draft with O_TMPFILE of open(2). The kernel frees it when the process ends, or at the next mount.
func openUnnamed(path string) (draft, error) {
	fd, err := unix.Open(filepath.Dir(path), unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return draft{}, err
	}
	f, self := os.NewFile(uintptr(fd), path), fmt.Sprint("/proc/self/fd/", fd)
	if _, err := os.Stat(self); err != nil {
		f.Close()
		return draft{}, err
	}
	publish := func() error {
		if err := unix.Linkat(unix.AT_FDCWD, self, unix.AT_FDCWD, path, unix.AT_SYMLINK_FOLLOW); err != nil {
			return &os.PathError{Op: "link", Path: path, Err: err}
		}
		return f.Sync() // its count of links
	}
	return draft{f, publish, func() {}}, nil
}
