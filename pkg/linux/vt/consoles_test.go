//go:build linux

package vt

import (
	"os"
	"slices"
	"testing"
	"testing/fstest"
)

func TestConsoles(t *testing.T) {
	for active, want := range map[string][]string{
		"tty0 ttyS0\n": {"tty1"},
		"tty0 ttyS1\n": {"tty1", "ttyS1"},
		"hvc0\n":       {"hvc0"},
		"ttyS0\n":      nil,
	} {
		sys := t.TempDir()
		err := os.CopyFS(sys, fstest.MapFS{
			"class/tty/console/active": {Data: []byte(active)},
			"class/tty/ttyS0/type":     {Data: []byte("0\n")},
			"class/tty/ttyS1/type":     {Data: []byte("4\n")},
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := Consoles(sys); !slices.Equal(got, want) {
			t.Errorf("Consoles with %q active = %q; want %q", active, got, want)
		}
		for name, want := range map[string]bool{"ttyS0": false, "ttyS1": true, "ttyS9": false} {
			if got := HasPort(sys, name); got != want {
				t.Errorf("HasPort(%s) = %v; want %v", name, got, want)
			}
		}
	}
}
