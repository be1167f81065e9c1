package provision

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/config"
)

func TestChangedFilesStay(t *testing.T) {
	const manifest, other = "/var/lib/cairn/server/manifests/shop.yaml", "/var/lib/app/id"
	for _, tt := range []struct {
		name, path string
		then       func(root string) error // after the first boot, and after the file has become "newer"
		entry      string                  // at the second boot
		want       string
	}{
		{name: "the same entry", path: manifest, entry: "older", want: "newer"},
		{name: "any file", path: other, entry: "older", want: "newer"},
		{name: "a changed entry", path: manifest, entry: "newest", want: "newest"},
		{name: "a missing file", path: manifest, then: func(root string) error { return os.Remove(root + manifest) }, entry: "older", want: "older"},
		{name: "a restored manifest", path: manifest, then: ForgetFiles, entry: "of the backup", want: "newer"},
		{name: "another file after a restore", path: other, then: ForgetFiles, entry: "of the backup", want: "of the backup"},
	} {
		root := t.TempDir()
		boot := func(content string) error {
			owner := fmt.Sprint(os.Getuid(), ":", os.Getgid())
			return WriteFiles(root, []config.File{{Path: tt.path, Content: "hidden", Owner: owner}, {Path: tt.path, Content: content, Owner: owner}})
		}
		err := errors.Join(boot("older"), os.WriteFile(root+tt.path, []byte("newer"), 0o600))
		if tt.then != nil {
			err = errors.Join(err, tt.then(root))
		}
		err = errors.Join(err, boot(tt.entry), boot(tt.entry))
		if got, _ := os.ReadFile(root + tt.path); err != nil || string(got) != tt.want {
			t.Errorf("%s: %q, %v; want %q", tt.name, got, err, tt.want)
		}
	}
}

// TestFilesInMemory: a boot finds the root's own file in /etc again, which is no change of the owner's.
func TestFilesInMemory(t *testing.T) {
	root := t.TempDir()
	memory, err := os.MkdirTemp("/dev/shm", "etc")
	if err != nil {
		t.Skipf("no second file system: %v", err)
	}
	defer os.RemoveAll(memory)
	if sameFileSystem(root, memory) {
		t.Skip("no second file system")
	}
	files := []config.File{{Path: "/etc/motd", Content: "own", Owner: fmt.Sprint(os.Getuid(), ":", os.Getgid())}}
	err = errors.Join(os.Symlink(memory, root+"/etc"), WriteFiles(root, files), os.WriteFile(memory+"/motd", []byte("the root's"), 0o600), WriteFiles(root, files))
	if got, _ := os.ReadFile(memory + "/motd"); err != nil || string(got) != "own" {
		t.Errorf("/etc/motd = %q, %v; want own", got, err)
	}
}

func TestFrozenWritten(t *testing.T) {
	root := t.TempDir()
	frozen.Place(t, "data/2.6/written.json", root, Written)
	path := filepath.Join(root, "var/id")
	err := errors.Join(os.WriteFile(path, []byte("newer"), 0o600), WriteFiles(root, []config.File{{Path: "/var/id", Content: "older"}}))
	if got, _ := os.ReadFile(path); err != nil || string(got) != "newer" {
		t.Errorf("the file = %q, %v; want newer", got, err)
	}
}
