package wipe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// TestTrimGently has a file system of several steps in a sparse file, which gets a hole for each discarded block. The file is full at
// first, like a disk that held another system.
func TestTrimGently(t *testing.T) {
	const size = 2*trimStep + 32<<20
	image, dir := filepath.Join(t.TempDir(), "disk"), t.TempDir()
	f, err := os.Create(image)
	must(t, err)
	defer f.Close()
	must(t, f.Truncate(size))
	old := bytes.Repeat([]byte(planted), 256)
	places := []int64{trimStep - 8<<20, 2*trimStep - 8<<20, size - 1<<20}
	for _, at := range places {
		_, err := f.WriteAt(old, at)
		must(t, err)
	}
	script := fmt.Sprintf("mke2fs -q -t ext4 -b 4096 -O ^has_journal -E nodiscard %[1]s && mount -o loop %[1]s %[2]s", image, dir)
	if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
		t.Skipf("this machine cannot mount a file: %v: %s", err, out)
	}
	defer func() { must(t, unix.Unmount(dir, 0)) }()
	must(t, os.WriteFile(dir+"/kept", old, 0o600))
	left := func() (n int) {
		for _, at := range places {
			got := make([]byte, len(old))
			_, err := f.ReadAt(got, at)
			must(t, err)
			if bytes.Equal(got, old) {
				n++
			}
		}
		return n
	}

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := TrimGently(ended, dir); !errors.Is(err, context.Canceled) || left() == 0 {
		t.Errorf("TrimGently after its context has ended = %v, and %d old blocks are left; want it to stop early", err, left())
	}
	must(t, TrimGently(t.Context(), dir))
	if n := left(); n != 0 {
		t.Errorf("%d of %d old blocks are left", n, len(places))
	}
	kept, err := os.Open(dir + "/kept")
	must(t, err)
	defer kept.Close()
	must(t, unix.Fadvise(int(kept.Fd()), 0, 0, unix.FADV_DONTNEED))
	if got, err := io.ReadAll(kept); err != nil || !bytes.Equal(got, old) {
		t.Errorf("a file has changed: %v", err)
	}
}
