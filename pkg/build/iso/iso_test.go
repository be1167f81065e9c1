package iso

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/build/grub"
)

// TestESPDependsOnTheEpoch checks that the epoch dates the files, and not the clock: two builds of a CD must not differ.
func TestESPDependsOnTheEpoch(t *testing.T) {
	images := grub.Images{EFI: []byte("grub"), EFIPath: loader.GRUBFile, Shim: []byte("shim"), MokManager: []byte("mok"), Certificate: []byte("der")}
	write := func(year int) []byte {
		path := filepath.Join(t.TempDir(), "efi.img")
		if err := writeESP(path, images, time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)); err != nil {
			t.Fatal(err)
		}
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	first := write(2020)
	if !bytes.Equal(first, write(2020)) {
		t.Error("one epoch gives two different file systems")
	}
	if bytes.Equal(first, write(2021)) {
		t.Error("two epochs give the same file system, so the epoch does not date its files")
	}
}

func TestESPGrowsWithItsFiles(t *testing.T) {
	for _, size := range []int{1 << 20, 2 << 20} {
		file := bytes.Repeat([]byte("x"), size)
		images := grub.Images{EFI: file, EFIPath: loader.GRUBFile, Shim: file, MokManager: file, Certificate: []byte("der")}
		if err := writeESP(filepath.Join(t.TempDir(), "efi.img"), images, time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)); err != nil {
			t.Errorf("with three files of %d bytes: %v", size, err)
		}
	}
}
