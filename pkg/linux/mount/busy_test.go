package mount

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// TestBusy holds a file open, as a forked child does: once for a moment, and once for good.
func TestBusy(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	changes := map[string]func(target string) error{
		"Unmount":  Unmount,
		"ReadOnly": func(target string) error { return ReadOnly(target, 0) },
	}
	for name, change := range changes {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
			file := filepath.Join(dir, "held")
			held, err := os.Create(file)
			if err != nil {
				t.Fatal(err)
			}
			if err := change(dir); !errors.Is(err, unix.EBUSY) || !strings.Contains(err.Error(), dir) {
				t.Errorf("%s with a file that stays open: %v; want EBUSY and the target", name, err)
			}
			time.AfterFunc(time.Second, func() { _ = held.Close() })
			if err := change(dir); err != nil {
				t.Errorf("%s with a file that is closed a second later: %v", name, err)
			}
			if unix.Access(file, unix.W_OK) == nil {
				t.Errorf("after %s the file can still be written", name)
			}
		})
	}
}
