package install

import (
	"os"
	"path/filepath"
	"testing"
)

func TestBootSectorPassesActiveFlagOn(t *testing.T) {
	open := func(flag byte) *os.File {
		sector := make([]byte, 512)
		sector[mbrEntries], sector[mbrEntries+4] = flag, mbrProtective
		f, err := os.Create(filepath.Join(t.TempDir(), "disk"))
		if err == nil {
			_, err = f.Write(sector)
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	for _, c := range []struct{ drive, disk, want byte }{{0, 0, 0}, {mbrActive, 0, mbrActive}, {0, mbrActive, mbrActive}} {
		w := &writer{from: open(c.drive), to: open(c.disk), sector: 512}
		if err := w.writeBootSector(); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 1)
		if _, err := w.to.ReadAt(got, mbrEntries); err != nil || got[0] != c.want {
			t.Errorf("%+v: the disk has the flag %#x, %v", c, got[0], err)
		}
	}
}
