package target

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckAway(t *testing.T) {
	data := t.TempDir()
	link := filepath.Join(data, "link")
	must(t, os.Symlink("/dev/shm", link))
	for dir, want := range map[string]string{
		data: "own data disk", filepath.Join(data, "usb/shop"): "own data disk", "/dev/shm/usb/shop": "in memory", link: "in memory",
	} {
		if err := CheckAway(dir, data); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; want %q", dir, err, want)
		}
	}
}
