package member

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"
)

// LockFile is the file in a member's directory that dqlite locks while the member runs.
const LockFile = "dqlite-lock"

// ErrRunning says that a member runs on a directory that must be idle.
var ErrRunning = errors.New("a member runs on it: stop cairn-store first")

// Lock keeps a member from being started on dir until unlock is called. The error wraps ErrRunning if one runs there. A
// directory on which none ever ran needs no lock.
func Lock(dir string) (unlock func(), err error) {
	l := flock.New(filepath.Join(dir, LockFile), flock.SetFlag(os.O_RDWR))
	switch locked, err := l.TryLock(); {
	case errors.Is(err, fs.ErrNotExist):
		return func() {}, nil
	case err != nil:
		return nil, fmt.Errorf("lock %s: %w", dir, err)
	case !locked:
		return nil, fmt.Errorf("lock %s: %w", dir, ErrRunning)
	}
	return func() { _ = l.Unlock() }, nil
}
