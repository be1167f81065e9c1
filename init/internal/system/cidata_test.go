package system

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestKeepFiles(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "cidata")
	both := map[string][]byte{"user-data": []byte("a"), "network-config": []byte("b")}
	for i, step := range []struct {
		files   map[string][]byte
		changed bool
	}{{both, true}, {both, false}, {map[string][]byte{"user-data": []byte("c")}, true}} {
		changed, err := keepFiles(dir, step.files)
		got, readErr := readNoCloud(dir)
		if err != nil || readErr != nil || changed != step.changed || !maps.EqualFunc(got, step.files, bytes.Equal) {
			t.Errorf("step %d: keepFiles = %v, %v, and the folder has %q (%v); want %v and %q", i, changed, err, got, readErr, step.changed, step.files)
		}
	}
}

func TestVolumeCannotNameTheMachinesFiles(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("/etc/passwd", filepath.Join(dir, "user-data")); err != nil {
		t.Fatal(err)
	}
	if files, err := readNoCloud(dir); err == nil {
		t.Errorf("readNoCloud = %d files; want an error", len(files))
	}
}
