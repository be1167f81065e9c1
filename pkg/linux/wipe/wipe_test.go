package wipe

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

const planted = "planted secret, "

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func holdsSecret(t *testing.T, path string) bool {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return bytes.Contains(data, []byte(planted))
}

// TestDeviceCut ends Device before each of its steps. It never counts as done before it is.
func TestDeviceCut(t *testing.T) {
	const size = 4*chunk + 512
	for cutAt := int64(chunk); cutAt < size+chunk; cutAt += chunk {
		path := filepath.Join(t.TempDir(), "disk")
		must(t, os.WriteFile(path, bytes.Repeat([]byte(planted), size/len(planted)), 0o600))
		ctx, cut := context.WithCancel(t.Context())
		err := Device(ctx, path, func(done, _ int64) {
			if done >= cutAt {
				cut()
			}
		})
		cut()
		if done, _ := Done(path); done != (err == nil) || done == holdsSecret(t, path) {
			t.Errorf("cut at %d: %v, done: %v, a secret is left: %v", cutAt, err, done, holdsSecret(t, path))
		}
		must(t, Device(t.Context(), path, func(int64, int64) {}))
		if done, err := Done(path); !done || holdsSecret(t, path) {
			t.Errorf("after a cut at %d, done: %v, %v", cutAt, done, err)
		}
	}
}

func TestTree(t *testing.T) {
	top := t.TempDir()
	dir, outside := top+"/copy", top+"/outside"
	must(t, errors.Join(os.MkdirAll(dir+"/a", 0o700), os.WriteFile(outside, []byte(planted), 0o600), os.Symlink(outside, dir+"/link")))
	sparse, err := os.Create(dir + "/a/sparse")
	must(t, err)
	_, err = sparse.WriteAt([]byte(planted), 3*chunk)
	must(t, errors.Join(err, sparse.Truncate(5*chunk), sparse.Close(), os.Link(sparse.Name(), top+"/blocks")))
	must(t, errors.Join(Tree(dir), Tree(dir)))
	if _, err := os.Stat(dir); err == nil || holdsSecret(t, top+"/blocks") || !holdsSecret(t, outside) {
		t.Errorf("the folder: %v; its blocks have the secret: %v; a link's target has it: %v", err, holdsSecret(t, top+"/blocks"), holdsSecret(t, outside))
	}
}

// TestOnExt4 looks at the disk below a file system.
func TestOnExt4(t *testing.T) {
	for name, remove := range map[string]func(dir string) error{
		"Tree": func(dir string) error { return Tree(dir + "/data") },
		"Trim": func(dir string) error { return errors.Join(os.RemoveAll(dir+"/data"), Trim(dir)) },
	} {
		t.Run(name, func(t *testing.T) {
			image, dir := filepath.Join(t.TempDir(), "disk"), t.TempDir()
			if out, err := exec.Command("sh", "-c", `mkfs.ext4 -q "$0" 16M && mount -o loop "$0" "$1"`, image, dir).CombinedOutput(); err != nil {
				t.Skipf("no file system on a loop device: %v: %s", err, out)
			}
			defer func() { must(t, unix.Unmount(dir, 0)) }()
			must(t, errors.Join(os.Mkdir(dir+"/data", 0o700), os.WriteFile(dir+"/data/file", bytes.Repeat([]byte(planted), 1000), 0o600)))
			f, err := os.Open(dir + "/data/file")
			must(t, err)
			must(t, errors.Join(f.Sync(), f.Close()))
			if !holdsSecret(t, image) {
				t.Fatal("the secret has not reached the disk")
			}
			if must(t, remove(dir)); holdsSecret(t, image) {
				t.Error("the disk still has the secret")
			}
		})
	}
}
