package target

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// CheckAway returns an error if files in dir would die with the machine: if dir is in memory, or on the file system of / or dataDir.
// That is where the folder of a drive is while the drive is not mounted. dir need not exist yet.
func CheckAway(dir, dataDir string) error {
	const advice = "so a backup there would not leave the machine; mount a USB drive or an NFS share there"
	var folder, data, root unix.Stat_t
	existing := dir
	err := unix.Stat(existing, &folder)
	for errors.Is(err, fs.ErrNotExist) && existing != filepath.Dir(existing) {
		existing = filepath.Dir(existing)
		err = unix.Stat(existing, &folder)
	}
	var system unix.Statfs_t
	if err == nil {
		err = errors.Join(unix.Statfs(existing, &system), unix.Stat(dataDir, &data), unix.Stat("/", &root))
	}
	if err != nil {
		return fmt.Errorf("find the disk of %s: %w", dir, err)
	}
	if folder.Dev == data.Dev {
		return fmt.Errorf("%s is on the machine's own data disk, %s", dir, advice)
	}
	if folder.Dev == root.Dev {
		return fmt.Errorf("%s is on the machine's own system partition, %s", dir, advice)
	}
	switch uint32(system.Type) { // the field's type differs between architectures
	case unix.TMPFS_MAGIC, unix.RAMFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC: // /etc is an overlay in memory
		return fmt.Errorf("%s is in memory, %s", dir, advice)
	}
	return nil
}
