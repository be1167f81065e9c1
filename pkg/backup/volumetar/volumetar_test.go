//go:build linux

package volumetar

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sh(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// describe returns all that a backup keeps of the files below dir.
func describe(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	must(t, filepath.Walk(dir, func(file string, info fs.FileInfo, err error) error {
		must(t, err)
		st := info.Sys().(*syscall.Stat_t)
		text := fmt.Sprint(info.Mode(), st.Uid, st.Gid)
		switch info.Mode().Type() {
		case fs.ModeSymlink:
			target, _ := os.Readlink(file)
			text += " -> " + target
		case fs.ModeDir:
			text += fmt.Sprint(" ", info.ModTime())
		case 0:
			data, _ := os.ReadFile(file)
			attribute := make([]byte, 16)
			n, _ := unix.Getxattr(file, "user.shop", attribute)
			text += fmt.Sprintf(" %v %d links %d bytes %q %q", info.ModTime(), st.Nlink, len(data), bytes.Trim(data, "\x00"), attribute[:max(n, 0)])
		default:
			return nil
		}
		all[strings.TrimPrefix(file, dir)] = text
		return nil
	}))
	return all
}

func extract(v backup.Volume, archive io.Reader, dir string) error {
	e, err := NewExtractor(v, dir)
	if err != nil {
		return err
	}
	for r := tar.NewReader(archive); ; {
		h, err := r.Next()
		if err == io.EOF {
			return e.Close()
		}
		if err == nil {
			err = e.Add(path.Clean(strings.TrimPrefix(h.Name, e.prefix)), h, r)
		}
		if err != nil {
			return errors.Join(err, e.Close())
		}
	}
}

// TestOneMoment changes a volume between the two passes and after the pause. The copy must be the volume during the pause.
func TestOneMoment(t *testing.T) {
	const before = `mkdir -p db/wal empty; echo old > db/table; echo 1 > db/wal/1; echo x > tool; chmod 4750 tool; chmod 1777 empty
		ln db/table second-name; ln -s /etc link; mkfifo fifo; truncate -s 3M sparse; echo end >> sparse; echo x > "$(printf 'caf\351')"`
	for name, change := range map[string]string{
		"nothing":                    ":",
		"content, with the old time": "touch -r db/table stamp; echo new > db/table; touch -r stamp db/table",
		"new and removed files":      "echo 2 > db/wal/2; rm db/wal/1 second-name",
		"a renamed directory":        "mv db/wal db/archive",
		"a file becomes a directory": "rm tool; mkdir tool; echo y > tool/y",
		"a directory becomes a file": "rm -r db/wal; echo y > db/wal",
		"a directory becomes a link": "mkdir other; echo keep > other/1; rm -r db/wal; ln -s ../other db/wal",
		"two files are exchanged":    "mv tool t; mv sparse tool; mv t sparse",
		"modes":                      "chmod 600 db/table; chmod 700 db",
	} {
		test := func(t *testing.T) {
			v := backup.Volume{Name: "pvc-1", Path: t.TempDir()}
			sh(t, v.Path, before)
			_ = unix.Setxattr(filepath.Join(v.Path, "tool"), "user.shop", []byte("0421"), 0) // not every file system has them
			_ = os.Chown(filepath.Join(v.Path, "db/table"), 999, 998)                        // only root may
			var want map[string]string
			var archive bytes.Buffer
			w := tar.NewWriter(&archive)
			_, err := Capture{Volumes: []backup.Volume{v}, SpoolDir: t.TempDir(), Pause: func(context.Context, []backup.Volume) (func() error, error) {
				sh(t, v.Path, change)
				want = describe(t, v.Path)
				return func() error { sh(t, v.Path, "echo late > db/table; echo late > late"); return nil }, nil
			}}.Write(t.Context(), w)
			must(t, errors.Join(err, w.Close()))
			copied := filepath.Join(t.TempDir(), "copy")
			must(t, extract(v, &archive, copied))
			if diff := cmp.Diff(want, describe(t, copied)); diff != "" {
				t.Errorf("the copy (-want +got):\n%s", diff)
			}
		}
		t.Run(name+"/busy files", test)
		// In a bubble it is the year 2000, so no file looks as if it had just been written.
		t.Run(name+"/quiet files", func(t *testing.T) { synctest.Test(t, test) })
	}
}

// TestMemoryMap: a database may write through a map, which changes no time while the page is dirty.
func TestMemoryMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := backup.Volume{Name: "pvc-1", Path: t.TempDir()}
		var disk unix.Statfs_t
		must(t, unix.Statfs(v.Path, &disk))
		if disk.Type != unix.EXT4_SUPER_MAGIC {
			t.Skip("needs ext4, as on a machine, for the temporary directory")
		}
		sh(t, v.Path, "echo old > db")
		f, err := os.OpenFile(filepath.Join(v.Path, "db"), os.O_RDWR, 0)
		must(t, err)
		defer f.Close()
		page, err := unix.Mmap(int(f.Fd()), 0, 3, unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		copy(page, "one")
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		_, err = Capture{Volumes: []backup.Volume{v}, SpoolDir: t.TempDir(), Pause: func(context.Context, []backup.Volume) (func() error, error) {
			sh(t, v.Path, "until [ db -ot ../tick ]; do touch ../tick; done") // until the file system's clock has moved on
			copy(page, "two")
			return func() error { return unix.Munmap(page) }, nil
		}}.Write(t.Context(), w)
		must(t, errors.Join(err, w.Close()))
		copied := filepath.Join(t.TempDir(), "copy")
		must(t, extract(v, &archive, copied))
		if got, _ := os.ReadFile(filepath.Join(copied, "db")); string(got) != "two\n" {
			t.Errorf("the copy has %q; want what was written last", got)
		}
	})
}

func TestWriterThatIsNotPaused(t *testing.T) {
	v := backup.Volume{Name: "pvc-1", Path: t.TempDir()}
	tree, err := openTree(v)
	must(t, err)
	defer tree.close()
	for _, change := range []string{"echo 1 > a", "echo 2 >> a", "rm a"} {
		must(t, tree.copyChanges(t.Context(), tar.NewWriter(io.Discard), takeBusy))
		must(t, tree.checkUnchanged(t.Context()))
		sh(t, v.Path, "until [ . -ot ../tick ]; do touch ../tick; done; "+change)
		if err := tree.checkUnchanged(t.Context()); !errors.Is(err, errChanged) {
			t.Errorf("after %q: %v; want %v", change, err, errChanged)
		}
	}
}

func TestExtractStaysInside(t *testing.T) {
	outside := t.TempDir()
	sh(t, outside, "echo key > secret")
	for name, entries := range map[string][]tar.Header{
		"through a link": {{Typeflag: tar.TypeSymlink, Name: "out", Linkname: outside}, {Name: "out/planted"}},
		"a hard link":    {{Typeflag: tar.TypeSymlink, Name: "out", Linkname: outside}, {Typeflag: tar.TypeLink, Name: "key", Linkname: "out/secret"}},
		"a device":       {{Typeflag: tar.TypeBlock, Name: "disk"}},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		for _, h := range entries {
			h.Uid, h.Gid = os.Getuid(), os.Getgid()
			must(t, w.WriteHeader(&h))
		}
		err := extract(backup.Volume{Name: "pvc-1"}, &archive, filepath.Join(t.TempDir(), "copy"))
		if files, _ := os.ReadDir(outside); err == nil || len(files) != 1 {
			t.Errorf("%s: %v, and outside there is %v; want an error and no new file", name, err, files)
		}
	}
}

func TestMountsAny(t *testing.T) {
	volumes := []backup.Volume{{Name: "pvc-1", Path: "/var/lib/cairn/storage/pvc-1_shop_db"}}
	for source, want := range map[string]bool{
		"/var/lib/kubelet/pods/7/volumes/kubernetes.io~local-volume/pvc-1":  true,
		"/var/lib/kubelet/pods/7/volume-subpaths/pvc-1/main/0":              true,
		"/var/lib/rancher/k3s/storage/pvc-1_shop_db":                        true,
		"/var/lib/kubelet/pods/7/volumes/kubernetes.io~local-volume/pvc-10": false,
		"/var/lib/cairn/storage":                                            false,
	} {
		if got := mountsAny(fmt.Appendf(nil, `{"mounts": [{"source": "proc"}, {"source": %q}]}`, source), volumes); got != want {
			t.Errorf("mountsAny(%s) = %v; want %v", source, got, want)
		}
	}
}
