//go:build linux

package vt

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// TestHasDisplay has the kernel's names. TestVMScreen in hack/runner tests the rest on real terminals.
func TestHasDisplay(t *testing.T) {
	for _, tt := range []struct {
		drivers []string
		want    bool
	}{
		{nil, false},
		{[]string{"(S) dummy device"}, false},
		{[]string{"(S) VGA+"}, true},
		{[]string{"(S) dummy device", "(M) frame buffer device"}, true},
	} {
		sys := t.TempDir()
		for i, name := range tt.drivers {
			dir := filepath.Join(sys, "class/vtconsole", fmt.Sprint("vtcon", i))
			if err := os.MkdirAll(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, "name"), []byte(name+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got := HasDisplay(sys); got != tt.want {
			t.Errorf("HasDisplay with %q = %v; want %v", tt.drivers, got, tt.want)
		}
	}
}
