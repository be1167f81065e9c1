package limit

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRoom(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=33m"); err != nil {
		t.Skipf("needs the right to mount: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	f, err := os.Create(dir + "/backup")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	w, written := Room(f), 0
	for err == nil {
		var n int
		n, err = w.Write(make([]byte, 64<<10))
		written += n
	}
	if !errors.Is(err, ErrNoRoom) || written < 30<<20 {
		t.Errorf("after %d bytes: %v; want ErrNoRoom when the disk is nearly full", written, err)
	}
}
