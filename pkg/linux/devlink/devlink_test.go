package devlink

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLink(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "serial")
	names := []string{"by-id/usb-scale-if00", "by-path/usb-0:1:1.0"}
	for _, device := range []string{"ttyACM0", "ttyACM1"} { // plugged in again, it has another number
		if err := Link(dir, device, names); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range names {
		if target, err := os.Readlink(filepath.Join(dir, n)); target != "../../ttyACM1" {
			t.Errorf("%s links to %q, %v; want the newer device", n, target, err)
		}
	}
	for _, c := range []struct {
		gone string
		left int
	}{{"ttyACM0", 2}, {"ttyACM1", 0}} {
		if err := Unlink(dir, c.gone); err != nil {
			t.Fatal(err)
		}
		if links, _ := filepath.Glob(filepath.Join(dir, "*/*")); len(links) != c.left {
			t.Errorf("without %s there are the links %v; want %d", c.gone, links, c.left)
		}
	}
}
