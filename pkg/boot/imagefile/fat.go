// Package imagefile changes Cairn's disk images, and writes them to cards. It runs on workstations with Linux or macOS, and
// mounts nothing.
package imagefile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem"
	"github.com/diskfs/go-diskfs/filesystem/fat32"
	"github.com/diskfs/go-diskfs/partition/gpt"

	"github.com/cairn-os/cairn/pkg/boot/partition"
)

// sectorSize is that of the FAT file systems, on every disk.
const sectorSize = 512

// WriteFile writes the file at a slash-separated path, and makes its folders. It wipes an old file, which may hold secrets.
func WriteFile(fs filesystem.FileSystem, name string, data []byte) error {
	name = path.Clean("/" + name)
	if dir := path.Dir(name); dir != "/" {
		if err := fs.Mkdir(dir); err != nil {
			return fmt.Errorf("make %s: %w", dir, err)
		}
	}
	if _, err := wipeFile(fs, name); err != nil {
		return err
	}
	out, err := fs.OpenFile(name, os.O_CREATE|os.O_RDWR|os.O_TRUNC)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	if len(data) > 0 {
		if _, err := out.Write(data); err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
	}
	return out.Close()
}

// wipeFile overwrites a file with zeros, and reports whether there is one.
func wipeFile(fs filesystem.FileSystem, name string) (found bool, err error) {
	old, err := fs.OpenFile(name, os.O_RDWR)
	if err != nil {
		return false, nil // go-diskfs has no error value for a missing file
	}
	size, _ := old.Seek(0, io.SeekEnd) // it only computes
	if _, _ = old.Seek(0, io.SeekStart); size > 0 {
		_, err = old.Write(make([]byte, size))
	}
	if err = errors.Join(err, old.Close()); err != nil {
		return true, fmt.Errorf("wipe %s: %w", name, err)
	}
	return true, nil
}

// WipeBackup overwrites and removes the backup in the seed of an image, and its key. It reports whether there was either.
func WipeBackup(image string) (wiped bool, err error) {
	err = EditFAT(image, partition.System, func(fs *fat32.FileSystem) error {
		for _, name := range []string{"/" + partition.SeedBackupKey, "/" + partition.SeedBackup} {
			found, err := wipeFile(fs, name)
			if found && err == nil {
				wiped, err = true, fs.Remove(name)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return wiped, err
}

// EditFAT opens the FAT file system in the partition called name of the image.
func EditFAT(image, name string, edit func(*fat32.FileSystem) error) (err error) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = fmt.Errorf("%s of %s: %w", name, image, err)
		}
	}()
	start, size, err := Locate(f, name)
	if err != nil {
		return err
	}
	fs, err := fat32.Read(file.New(f, false), size, start, sectorSize)
	if err != nil {
		return err
	}
	if err := edit(fs); err != nil {
		return err
	}
	return FixParents(f, fs)
}

// table is the partition table of an image.
type table struct {
	sector int // in bytes
	parts  map[string]extent
}

// extent is where a partition lies, in bytes.
type extent struct{ start, size int64 }

// headFile makes the beginning of an image a file for go-diskfs, which only reads it.
type headFile struct {
	fs.File
	*io.SectionReader
}

func (h headFile) Read(p []byte) (int, error) { return h.SectionReader.Read(p) }

// ReadFAT returns the files in the image of a slot's boot partition, which may end after its last cluster in use.
func ReadFAT(image []byte) (fs.FS, error) {
	boot, _ := partition.Find(partition.Table(false), partition.BootA)
	content := headFile{SectionReader: io.NewSectionReader(bytes.NewReader(image), 0, int64(len(image)))}
	return fat32.Read(file.New(content, true), boot.Size, 0, sectorSize)
}

func readTable(image io.ReaderAt) (t table, err error) {
	for _, t.sector = range []int{512, 4096} {
		var found *gpt.Table
		if found, err = gpt.Read(headFile{SectionReader: io.NewSectionReader(image, 0, partition.MiB)}, t.sector, t.sector); err == nil {
			t.parts = map[string]extent{}
			for _, p := range found.Partitions {
				t.parts[p.Name] = extent{int64(p.Start) * int64(t.sector), int64(p.End+1-p.Start) * int64(t.sector)}
			}
			break
		}
	}
	return t, err
}

// Locate returns where the partition called name lies in an image, in bytes.
func Locate(image io.ReaderAt, name string) (start, size int64, err error) {
	t, err := readTable(image)
	e, found := t.parts[name]
	if err == nil && !found {
		err = errors.New("no such partition")
	}
	return e.start, e.size, err
}

// Put writes files, by slash-separated path, into the FAT partition called name
// of the image.
func Put(image, name string, files map[string][]byte) error {
	return EditFAT(image, name, func(fs *fat32.FileSystem) error {
		for _, name := range slices.Sorted(maps.Keys(files)) {
			if err := WriteFile(fs, name, files[name]); err != nil {
				return err
			}
		}
		return nil
	})
}

// ErrNoRoom says that files do not fit into the seed.
var ErrNoRoom = errors.New("no room in the seed")

// seedSpare is how many bytes of CAIRN_SYS stay free, for what an installation and the machine write there.
const seedSpare = partition.MiB

// Seed puts files below /seed of CAIRN_SYS: "config.yaml", "images/x.tar". If they do not all fit, it writes none and returns
// ErrNoRoom.
func Seed(image string, files map[string][]byte) error {
	seeded := make(map[string][]byte, len(files))
	var need int64
	for name, data := range files {
		seeded[path.Join("seed", name)] = data
		need += int64(len(data))
	}
	room, err := seedFree(image, slices.Collect(maps.Keys(seeded))...)
	if err != nil {
		return err
	}
	if need > room {
		return fmt.Errorf("%w: the files have %.1f MiB, and %s of %s has %.1f MiB free", ErrNoRoom, float64(need)/partition.MiB, partition.System, image, float64(room)/partition.MiB)
	}
	return Put(image, partition.System, seeded)
}

// seedFree returns how many bytes the seed can take, if they replace the files of CAIRN_SYS at the given paths.
func seedFree(image string, replaced ...string) (room int64, err error) {
	f, err := os.Open(image)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	start, size, err := Locate(f, partition.System)
	if err != nil {
		return 0, fmt.Errorf("%s of %s: %w", partition.System, image, err)
	}
	fs, err := fat32.Read(file.New(f, true), size, start, sectorSize)
	if err != nil {
		return 0, fmt.Errorf("%s of %s: %w", partition.System, image, err)
	}
	const entrySize, reserved = 4, 2 // of the allocation table
	cluster := int64(fs.BytesPerCluster())
	entries := make([]byte, (size-int64(fs.DataStart()))/cluster*entrySize)
	if _, err := f.ReadAt(entries, start+FATStart+reserved*entrySize); err != nil {
		return 0, err
	}
	for entry := range slices.Chunk(entries, entrySize) {
		if blank(entry) {
			room += cluster
		}
	}
	for _, name := range replaced {
		if info, err := fs.Stat(name); err == nil {
			room += info.Size()
		}
	}
	return max(room-seedSpare, 0), nil
}

// HasBackup reports whether the seed of an image has a backup.
func HasBackup(image string) bool {
	return EditFAT(image, partition.System, func(fs *fat32.FileSystem) error {
		_, err := fs.Stat(partition.SeedBackup)
		return err
	}) == nil
}

// ReadFile reads a file of the FAT partition called name of the image.
func ReadFile(image, name, path string) (data []byte, err error) {
	err = EditFAT(image, name, func(fs *fat32.FileSystem) error {
		data, err = fs.ReadFile(path)
		return err
	})
	return data, err
}

// WriteAt writes raw bytes at an offset of the partition called name.
func WriteAt(image, name string, data []byte, offset int64) (err error) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	start, size, err := Locate(f, name)
	if err != nil {
		return fmt.Errorf("%s of %s: %w", name, image, err)
	}
	if offset < 0 || offset+int64(len(data)) > size {
		return fmt.Errorf("%s of %s: %w", name, image, io.ErrShortWrite)
	}
	_, err = f.WriteAt(data, start+offset)
	return err
}
