package netboot

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/live/pack"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/mount"
)

const (
	// Blank is the initramfs of a disk whose slot a is missing. The node's own disk cannot stand in: it has its secrets.
	Blank = "/usr/share/cairn/blank-disk.img"
	// bootMount is where the running slot's boot partition is mounted.
	bootMount = layout.RunDir + "/netboot"
)

// Slot is the running release, as a new machine loads it. It reads nothing before the first machine asks.
type Slot struct {
	Name string // "a" or "b"

	mu        sync.Mutex // guards the first open
	arguments string     // of the kernel
	blank     *io.SectionReader
	pieces    []pack.Piece
}

// open checks the kernel and the initramfs against their checksums. The root is read through dm-verity.
func (s *Slot) open() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pieces != nil {
		return nil
	}
	var files []*os.File
	defer func() {
		for _, f := range files {
			if err != nil {
				f.Close()
			}
		}
	}()
	whole := func(path string) *io.SectionReader {
		f, failed := os.Open(path)
		size, _ := f.Seek(0, io.SeekEnd)
		files, err = append(files, f), errors.Join(err, failed)
		return io.NewSectionReader(f, 0, size)
	}
	disk, err := blockdev.DiskUnder("/")
	if err != nil {
		return err
	}
	devices, err := blockdev.List()
	if err != nil {
		return err
	}
	suffix := strings.ToUpper(s.Name)
	boot, err1 := blockdev.ByName(devices, disk, "CAIRN_BOOT_"+suffix)
	root, err2 := blockdev.ByName(devices, disk, "CAIRN_ROOT_"+suffix)
	_, noBIOS := blockdev.ByName(devices, disk, partition.BIOS)
	var top unix.Stat_t
	if err := errors.Join(err1, err2, unix.Stat("/", &top)); err != nil {
		return err
	}
	free, err := s.mountBoot(boot)
	if err != nil {
		return err
	}
	verified, raw, fat := whole(fmt.Sprint("/dev/dm-", unix.Minor(top.Dev))), whole(root.Path()), whole(boot.Path())
	if s.blank = whole(Blank); err != nil {
		return err
	}
	table := partition.Table(noBIOS == nil)
	bootA, _ := partition.Find(table, partition.BootA)
	rootA, _ := partition.Find(table, partition.RootA)
	size := verified.Size()
	s.pieces = slices.Concat( // the files lie at the beginning of the FAT
		pack.Split(bootA.Start, io.NewSectionReader(fat, 0, min(boot.Size, boot.Size-free+partition.MiB))),
		pack.Split(rootA.Start, verified), pack.Split(rootA.Start+size, io.NewSectionReader(raw, size, partition.TreeSize(size))))
	return nil
}

// mountBoot mounts the boot partition, checks its files, and returns its free bytes.
func (s *Slot) mountBoot(boot blockdev.Device) (free int64, err error) {
	m := mount.Mount{Source: boot.Path(), Target: bootMount, Type: "vfat", Flags: unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC}
	if err := m.Apply("/"); err != nil {
		return 0, err
	}
	sums, err := os.ReadFile(bootMount + "/sha256sums")
	if err != nil {
		return 0, err
	}
	for _, name := range []string{Kernel, Initramfs, "slot.env"} {
		f, err := os.Open(filepath.Join(bootMount, name))
		if err != nil {
			return 0, err
		}
		sum := sha256.New()
		_, err = io.Copy(sum, f)
		if f.Close(); err != nil || !strings.Contains(string(sums), fmt.Sprintf("%x  %s\n", sum.Sum(nil), name)) {
			return 0, errors.Join(fmt.Errorf("%s of the running slot is damaged", name), err)
		}
	}
	env, err := os.ReadFile(bootMount + "/slot.env")
	if err != nil {
		return 0, err
	}
	if s.arguments, err = LiveArguments(env); err != nil {
		return 0, err
	}
	var st unix.Statfs_t
	err = unix.Statfs(bootMount, &st)
	return int64(st.Bfree) * int64(st.Bsize), err
}

// LiveArguments returns the kernel arguments with which a release runs from memory, given the content of its file slot.env. It
// returns an error if that is no GRUB environment block.
func LiveArguments(env []byte) (string, error) {
	variables, err := slot.DecodeBlock(env)
	if err != nil {
		return "", err
	}
	return variables["cmdline"] + " " + live.KernelArgument, nil
}

func (s *Slot) liveSize() int64 { return s.blank.Size() + pack.Size(s.pieces) }

// writeLive writes the disk from which a new machine runs.
func (s *Slot) writeLive(w io.Writer) error {
	if _, err := io.Copy(w, io.NewSectionReader(s.blank, 0, s.blank.Size())); err != nil {
		return err
	}
	return pack.Write(w, s.pieces)
}
