package bootloader

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/mount"
)

// statfsFlags pairs the mount flags that statfs(2) reports with those that
// mount(2) takes. A remount clears each flag that it is not given.
var statfsFlags = []struct{ reported, taken uintptr }{
	{unix.ST_NOSUID, unix.MS_NOSUID}, {unix.ST_NODEV, unix.MS_NODEV}, {unix.ST_NOEXEC, unix.MS_NOEXEC},
	{unix.ST_NOATIME, unix.MS_NOATIME}, {unix.ST_NODIRATIME, unix.MS_NODIRATIME}, {unix.ST_RELATIME, unix.MS_RELATIME},
	{unix.ST_SYNCHRONOUS, unix.MS_SYNCHRONOUS},
}

// remount makes the file system mounted at dir writable, and returns a function that
// makes it read-only again. If it was writable before, it stays so. Other
// mount options don't change. Dir's lock keeps two remounts apart.
//
// FAT marks itself dirty while it is mounted writable. A power cut leaves that
// mark, which GRUB ignores, and nothing else.
func remount(dir string) (restore func() error, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return nil, fmt.Errorf("look at the mount %s: %w", dir, err)
	}
	reported := uintptr(st.Flags)
	if reported&unix.ST_RDONLY == 0 {
		return func() error { return nil }, nil
	}
	flags := uintptr(unix.MS_REMOUNT)
	for _, f := range statfsFlags {
		if reported&f.reported != 0 {
			flags |= f.taken
		}
	}
	if err := unix.Mount("", dir, "", flags, ""); err != nil {
		return nil, fmt.Errorf("make %s writable: %w", dir, err)
	}
	return func() error { return mount.ReadOnly(dir, flags) }, nil
}
