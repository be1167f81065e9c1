package logfile

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const records = "6,1,1500000,-;usb 1-1: new device\n SUBSYSTEM=usb\n DEVICE=a,b,c;d\n" + `11,2,72000042,-,caller=T1;cairn: B\xc3\xa4cker a\x5cb \x1b[2J` + "\n"

func TestCopyKernel(t *testing.T) {
	device := filepath.Join(t.TempDir(), "kmsg")
	write(t, device, records)
	const first, second = "[    1.500000] usb 1-1: new device\n", `[   72.000042] cairn: Bäcker a\b \x1b[2J` + "\n"
	for lines, want := range map[int]string{-1: first + second, 1: second, 0: ""} {
		var out strings.Builder
		if err := CopyKernel(t.Context(), &out, device, Options{Lines: lines}); err != nil || out.String() != want {
			t.Errorf("CopyKernel(%d lines) = %q, %v; want %q", lines, out.String(), err, want)
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var out strings.Builder
	follower := writeFunc(func(p []byte) {
		if out.Len() > 0 {
			cancel()
		}
		out.Write(p)
		write(t, device, "6,3,73000000,-;a\n6,4,74000000,-;b\n")
	})
	const want = second + "[   73.000000] a\n[   74.000000] b\n"
	if err := CopyKernel(ctx, follower, device, Options{Lines: 1, Follow: true}); err != nil || out.String() != want {
		t.Errorf("CopyKernel(follow) = %q, %v; want %q", out.String(), err, want)
	}
}

type writeFunc func([]byte)

func (f writeFunc) Write(p []byte) (int, error) {
	f(p)
	return len(p), nil
}

func TestKeep(t *testing.T) {
	dir, device, to := t.TempDir(), filepath.Join(t.TempDir(), "kmsg"), filepath.Join(t.TempDir(), "previous")
	line := strings.Repeat("x", 99) + "\n"
	write(t, device, records)
	write(t, filepath.Join(dir, "node.log.1"), strings.Repeat(line, 1000))
	write(t, filepath.Join(dir, "node.log"), "last words\n")
	write(t, filepath.Join(dir, "sshd.log"), "one\n")
	kept := func(name string) string {
		var out strings.Builder
		if err := Copy(t.Context(), &out, to, name, Options{Lines: -1}); err != nil {
			t.Error(err)
		}
		return out.String()
	}
	if err := Keep(t.Context(), to, dir, device, "first"); err != nil {
		t.Fatal(err)
	}
	if got, want := kept("node"), strings.Repeat(line, 655)+"last words\n"; got != want {
		t.Errorf("node's log has %d bytes; want the last %d, which are the whole lines within 64 KiB", len(got), len(want))
	}
	if sshd, kernel := kept("sshd"), kept(Kernel); sshd != "one\n" || !strings.Contains(kernel, "new device") {
		t.Errorf("kept %q and %q; want the logs of sshd and of the kernel", sshd, kernel)
	}

	// The next boot has no sshd, and cannot read the kernel's log.
	if err := errors.Join(os.Remove(filepath.Join(dir, "sshd.log")), os.Remove(device)); err != nil {
		t.Fatal(err)
	}
	if err := Keep(t.Context(), to, dir, device, "second"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Keep() without a kernel log = %v; want its error", err)
	}
	if about, err := os.ReadFile(filepath.Join(to, AboutFile)); string(about) != "second\n" || kept("node") == "" {
		t.Errorf("%s has %q, %v; want the second shutdown with node's log", AboutFile, about, err)
	}
	if err := Copy(t.Context(), io.Discard, to, "sshd", Options{}); !errors.Is(err, ErrUnknown) {
		t.Errorf("the log of an earlier boot is still there: %v", err)
	}
}
