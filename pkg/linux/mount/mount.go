// Package mount mounts and unmounts file systems, and switches to a new root.
//
// A set of mounts is a slice of Mount values, which can be printed, tested and applied. Applying it twice is harmless:
// a target that already carries a mount of the wanted type is left alone.
package mount

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"

	"golang.org/x/sys/unix"
)

// Mount is one entry of a mount table. Its fields are the arguments of mount(2).
type Mount struct {
	Source string
	Target string // absolute path below Apply's root
	Type   string // empty for a bind mount
	Flags  uintptr
	Data   string
	Mode   fs.FileMode // of the target, if Apply makes it; 0: 0755
	// Optional mounts may fail if the kernel lacks the file system (ENODEV, ENOENT).
	Optional bool
	// NoCreate keeps Apply from making the target. It is for targets in a kernel file system (sysfs).
	NoCreate bool
}

// flagNames are the flags that this project uses, in the order of String.
var flagNames = []struct {
	flag uintptr
	name string
}{
	{unix.MS_BIND, "bind"}, {unix.MS_REC, "rec"}, {unix.MS_REMOUNT, "remount"}, {unix.MS_RDONLY, "ro"},
	{unix.MS_NOSUID, "nosuid"}, {unix.MS_NODEV, "nodev"}, {unix.MS_NOEXEC, "noexec"}, {unix.MS_NOATIME, "noatime"},
	{unix.MS_RELATIME, "relatime"}, {unix.MS_SHARED, "shared"}, {unix.MS_SYNCHRONOUS, "sync"},
}

// String returns the mount in the format of fstab(5).
func (m Mount) String() string {
	kind := m.Type
	if kind == "" {
		kind = "none"
	}
	return fmt.Sprintf("%s %s %s %s", m.Source, m.Target, kind, m.options())
}

func (m Mount) options() string {
	var opts []string
	for _, f := range flagNames {
		if m.Flags&f.flag != 0 {
			opts = append(opts, f.name)
		}
	}
	if m.Data != "" {
		opts = append(opts, m.Data)
	}
	if len(opts) == 0 {
		return "defaults"
	}
	return strings.Join(opts, ",")
}

// Apply mounts m below root, which is "/" on a node. It makes a missing target.
func (m Mount) Apply(root string) error {
	target := filepath.Join(root, m.Target)
	if m.done(target) {
		return nil
	}
	if !m.NoCreate {
		if err := makeTarget(target, m); err != nil {
			return fmt.Errorf("mount %s: %w", m.Target, err)
		}
	}
	err := unix.Mount(m.Source, target, m.Type, m.Flags, m.Data)
	if m.Type == "vfat" && errors.Is(err, unix.EIO) {
		err = m.throughLoop(target)
	}
	absent := errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ENOENT)
	if m.Optional && absent {
		return nil
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", m, err)
	}
	return nil
}

// throughLoop mounts the source by a loop device, which has sectors of 512 bytes. Linux refuses a FAT whose sectors are smaller than
// those of its disk, by EIO. The device passes flushes on, and goes away with the mount; see loop(4).
func (m Mount) throughLoop(target string) error {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return err
	}
	defer control.Close()
	number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return err
	}
	source, err := os.OpenFile(m.Source, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer source.Close()
	loop, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", number), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer loop.Close()
	config := unix.LoopConfig{Fd: uint32(source.Fd()), Size: 512, Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	if err := unix.IoctlLoopConfigure(int(loop.Fd()), &config); err != nil {
		return err
	}
	return unix.Mount(loop.Name(), target, m.Type, m.Flags, m.Data)
}

// done reports whether target already shows what m would mount.
func (m Mount) done(target string) bool {
	switch {
	case m.Flags&unix.MS_REMOUNT != 0:
		return false
	case m.Flags&unix.MS_BIND != 0:
		source, err1 := os.Stat(m.Source)
		shown, err2 := os.Stat(target)
		return err1 == nil && err2 == nil && os.SameFile(source, shown)
	}
	return mountedAs(target, m.Type)
}

func makeTarget(target string, m Mount) error {
	mode := m.Mode
	if mode == 0 {
		mode = 0o755
	}
	if m.Flags&unix.MS_BIND != 0 {
		if info, err := os.Stat(m.Source); err == nil && !info.IsDir() {
			return touch(target)
		}
	}
	return os.MkdirAll(target, mode)
}

// touch makes an empty file, the target for the bind mount of a file.
func touch(path string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o644)
	if err != nil {
		return err
	}
	return f.Close()
}

// mountedAs reports whether target is the root of a mount of the given type.
func mountedAs(target, kind string) bool {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return false // without /proc nothing of ours is mounted
	}
	for i := len(mounts) - 1; i >= 0; i-- {
		if mounts[i].Mountpoint == filepath.Clean(target) {
			return mounts[i].FSType == kind
		}
	}
	return false
}

// ApplyAll applies the mounts in order and stops at the first error.
func ApplyAll(root string, mounts []Mount) error {
	for _, m := range mounts {
		if err := m.Apply(root); err != nil {
			return err
		}
	}
	return nil
}

// IsRAM reports whether path is on a ramfs or tmpfs, as the root of an initramfs is.
func IsRAM(path string) (bool, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return false, fmt.Errorf("statfs %s: %w", path, err)
	}
	// The field's type differs between architectures; the magics fit 32 bits.
	magic := uint32(st.Type)
	return magic == unix.TMPFS_MAGIC || magic == unix.RAMFS_MAGIC, nil
}
