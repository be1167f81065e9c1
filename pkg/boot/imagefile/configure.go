package imagefile

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/config"
)

// PrepareBoot has GRUB follow the kernel arguments and the serial console of a config file, from the image's first boot on.
func PrepareBoot(image string, configFile []byte) error {
	files, err := bootargs.FirstBoot(bootargs.Of(configFile))
	if err != nil {
		return err
	}
	return Put(image, partition.System, files)
}

// seedRoom is how many bytes of container images go into the seed.
const seedRoom = 100 << 20

// AddImages adds the container image archives at paths to a disk image that has never run. Up to 100 MiB go into the seed, if it has
// room. Others go into the empty slot b as a tar archive, which the first boot unpacks: see partition.Parked.
func AddImages(image string, paths []string) (err error) {
	var total int64
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		total += info.Size()
	}
	if total > seedRoom || isParked(image, paths) {
		return park(image, paths, total)
	}
	files := map[string][]byte{}
	for _, path := range paths {
		if files["images/"+filepath.Base(path)], err = os.ReadFile(path); err != nil {
			return err
		}
	}
	if err = Seed(image, files); errors.Is(err, ErrNoRoom) {
		return park(image, paths, total)
	}
	return err
}

// isParked reports whether slot b has an archive with the name of one at paths. The new one must then follow it there.
func isParked(image string, paths []string) bool {
	f, err := os.Open(image)
	if err != nil {
		return false // Seed reports it
	}
	defer f.Close()
	start, size, _ := Locate(f, partition.RootB) // the same
	names, _ := parked(io.NewSectionReader(f, start, size))
	return slices.ContainsFunc(paths, func(path string) bool { return slices.Contains(names, partition.Parked+filepath.Base(path)) })
}

// parked returns the names of the entries in slot b, and the offset behind the last one.
func parked(slot *io.SectionReader) (names []string, end int64) {
	const block = 512
	for r := tar.NewReader(slot); ; {
		h, err := r.Next()
		if err != nil { // the end, or no archive at all
			return names, end
		}
		at, _ := slot.Seek(0, io.SeekCurrent) // it only computes
		names, end = append(names, h.Name), at+(h.Size+block-1)/block*block
	}
}

func park(image string, paths []string, total int64) (err error) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	start, size, err := Locate(f, partition.RootB)
	if err != nil {
		return err
	}
	_, end := parked(io.NewSectionReader(f, start, size))
	if room := max(size-end-partition.MiB, 0); total > room {
		return fmt.Errorf("the container images have %d MiB, and the image has room for %d; copy the rest to the running machine", total>>20, room>>20)
	}
	head := make([]byte, 4096)
	if _, err := f.ReadAt(head, start); err != nil {
		return err
	}
	if !bytes.HasPrefix(head, []byte(partition.Parked+"\x00")) && !blank(head) {
		return errors.New("a machine has been upgraded on this image; begin with a new one")
	}
	w := tar.NewWriter(io.NewOffsetWriter(f, start+end)) // of two entries with one name, the later counts
	if end == 0 {
		err = w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: partition.Parked, Mode: 0o700})
	}
	for _, path := range paths {
		err = errors.Join(err, addFile(w, path))
	}
	if err = errors.Join(err, w.Close()); err != nil { // the archive ends where it did
		_, undo := f.WriteAt(make([]byte, len(head)), start+end)
		return errors.Join(err, undo)
	}
	return nil
}

func addFile(w *tar.Writer, path string) error {
	in, err := os.Open(path)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err == nil {
		err = w.WriteHeader(&tar.Header{Name: partition.Parked + filepath.Base(path), Size: info.Size(), Mode: 0o600})
	}
	if err == nil {
		_, err = io.Copy(w, in)
	}
	return err
}

func blank(data []byte) bool { return bytes.Count(data, []byte{0}) == len(data) }

// HasRun reports whether a machine has started from an image. Its data partition then has that machine's identity and data.
func HasRun(image string) bool {
	f, err := os.Open(image)
	if err != nil {
		return false
	}
	defer f.Close()
	const mountTime, magic = 1024 + 0x2c, 1024 + 0x38 // in ext4's superblock
	head := make([]byte, magic+2)
	start, _, err := Locate(f, partition.Data)
	if err == nil {
		_, err = f.ReadAt(head, start)
	}
	mounted := binary.LittleEndian.Uint16(head[magic:]) == 0xef53 && binary.LittleEndian.Uint32(head[mountTime:]) != 0
	return err == nil && (mounted || bytes.HasPrefix(head, []byte("LUKS")))
}

// CheckReuse refuses the config file of another machine for an image that HasRun. That machine would get the first one's keys and data.
func CheckReuse(image string, configFile []byte) error {
	if !HasRun(image) {
		return nil
	}
	hostname := func(text []byte) string { return config.Salvage([]config.Source{{Data: text}}).Hostname }
	seed, _ := ReadFile(image, partition.System, "seed/config.yaml") // without one, nobody knows whose image it is
	if old, next := hostname(seed), hostname(configFile); old != "" && next != "" && old != next {
		return fmt.Errorf("%s has started from %s, which holds its keys and data; for %s, begin with a new image", old, image, next)
	}
	return nil
}

// Grow makes an image size bytes long, rounded up to a MiB. The first boot gives the new room to the data partition.
func Grow(image string, size int64) error {
	info, err := os.Stat(image)
	if err != nil {
		return err
	}
	if size < info.Size() {
		return fmt.Errorf("%s has %d MiB already, and cannot shrink", image, info.Size()>>20)
	}
	return os.Truncate(image, (size+partition.MiB-1)/partition.MiB*partition.MiB)
}
