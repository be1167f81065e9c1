package mount

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"

	"golang.org/x/sys/unix"
)

// persistent are the file systems with the owner's data on a block device.
var persistent = map[string]bool{"ext4": true, "vfat": true, "xfs": true, "btrfs": true, "exfat": true, "f2fs": true}

// essential targets stay mounted: PID 1 writes its log and reads /proc until the end.
var essential = map[string]bool{"/": true, "/proc": true, "/sys": true, "/dev": true, "/run": true}

// UnmountOrder returns the targets to unmount at shutdown, the newest first. The root and the kernel's file systems
// stay mounted. So do mounts below them, unless they have data of a block device.
func UnmountOrder(table []*mountinfo.Info) []string {
	var order []string
	for i := len(table) - 1; i >= 0; i-- {
		e := table[i]
		if essential[e.Mountpoint] || (kernelOwned(e.Mountpoint) && !persistent[e.FSType]) {
			continue
		}
		order = append(order, e.Mountpoint)
	}
	return order
}

func kernelOwned(target string) bool {
	for _, dir := range []string{"/proc/", "/sys/", "/dev/"} {
		if strings.HasPrefix(target, dir) {
			return true
		}
	}
	return false
}

// UnmountAll unmounts everything that UnmountOrder returns, and logs failures with logf. It repeats that as long as
// it helps. File systems with data that stay busy become read-only. It returns an error if one is still writable.
func UnmountAll(logf func(format string, args ...any)) error {
	for round := 0; round < 4; round++ {
		table, err := mountinfo.GetMounts(nil)
		if err != nil {
			return err
		}
		progress := false
		for _, e := range table {
			if served(e.FSType) && !essential[e.Mountpoint] {
				detach(e.Mountpoint, logf)
			}
		}
		for _, target := range UnmountOrder(table) {
			if err := unix.Unmount(target, unix.UMOUNT_NOFOLLOW); err == nil {
				progress = true
			}
		}
		if !progress {
			break
		}
	}
	table, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range table {
		if !persistent[e.FSType] {
			continue
		}
		logf("%s is busy: making it read-only", e.Mountpoint)
		if err := unix.Mount("", e.Mountpoint, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
			errs = append(errs, fmt.Errorf("remount %s read-only: %w", e.Mountpoint, err))
		}
	}
	return errors.Join(errs...)
}

// served reports whether a file system of this type needs a server or a process to answer before it can be unmounted.
func served(kind string) bool {
	return slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "fuse"}, kind) || strings.HasPrefix(kind, "fuse.")
}

// serverPatience is how long to wait for such a server.
const serverPatience = 5 * time.Second

// detach removes a file system from the tree at once, and waits for its server only for a while. A server that is
// gone must not keep the machine's own data mounted.
func detach(target string, logf func(format string, args ...any)) {
	done := make(chan error, 1)
	go func() { done <- unix.Unmount(target, unix.MNT_DETACH|unix.MNT_FORCE|unix.UMOUNT_NOFOLLOW) }()
	timer := time.NewTimer(serverPatience)
	defer timer.Stop()
	select {
	case err := <-done:
		if err != nil && !errors.Is(err, unix.EINVAL) { // EINVAL: it went with another one
			logf("detach %s: %v", target, err)
		}
	case <-timer.C:
		logf("detach %s: its server does not answer; continuing", target)
	}
}
