package bootloader

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// The order of RemoveAll's writes needs a FAT; TestVMEncryptionCuts checks it.
func TestRemoveAll(t *testing.T) {
	dir := t.TempDir()
	seed, kept := filepath.Join(dir, "seed"), filepath.Join(dir, "kept/file")
	for _, path := range []string{kept, filepath.Join(seed, "config.yaml"), filepath.Join(seed, "images/deep/app.tar")} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte("data"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(filepath.Dir(kept), filepath.Join(seed, "link")); err != nil {
		t.Fatal(err)
	}
	for range 2 { // what is missing is no error
		if err := RemoveAll(seed); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.Lstat(seed); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the folder is still there: %v", err)
	}
	if _, err := os.Stat(kept); err != nil {
		t.Errorf("a link was followed: %v", err)
	}
}
