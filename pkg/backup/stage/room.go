package stage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/layout"
)

// disk is what a restore asks of one file system, in bytes.
type disk struct {
	id               unix.Fsid
	dir              string
	size, need, free int64
	replaces         bool // a volume on it goes to the trash
}

func diskOf(dir string) (*disk, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return nil, fmt.Errorf("statfs %s: %w", dir, err)
	}
	return &disk{id: st.Fsid, size: int64(st.Blocks) * int64(st.Bsize), free: int64(st.Bavail) * int64(st.Bsize)}, nil
}

// evictionMargin returns the room without which the kubelet evicts pods and deletes images.
func (d *disk) evictionMargin() int64 { return d.size * volumes.EvictionPercent / 100 }

// checkRoom refuses a backup that does not fit beside the files that it replaces, and one whose volumes could not go to the trash. They
// stay there for a day at least, so the data partition must also keep the room without which the kubelet starts no pod. So must that of an agent
// that is promoted.
func (s Stager) checkRoom(h backup.Header) error {
	const storeCopies = 3 // the snapshot, the database, and its log
	disks := map[unix.Fsid]*disk{}
	add := func(dir string, need int64) (*disk, error) {
		d, err := diskOf(filepath.Join(s.Root, dir))
		if err != nil {
			return nil, err
		}
		if d.dir = dir; disks[d.id] == nil {
			disks[d.id] = d
		}
		disks[d.id].need += need
		return disks[d.id], nil
	}
	data, err := add(layout.StateDir, storeCopies*h.StoreBytes)
	if err != nil {
		return err
	}
	for _, v := range s.Choice.Volumes {
		path := filepath.Join(s.Root, v.Path)
		d, err := add(filepath.Dir(v.Path), v.UsedBytes)
		if err := errors.Join(err, volumes.CheckDiscard(path)); err != nil {
			return err
		}
		if _, err := os.Lstat(path); err == nil {
			d.replaces = true
		}
	}
	if data.replaces || s.Choice.Promote {
		data.need += data.evictionMargin()
	}
	for _, d := range disks {
		switch {
		case d.need > d.free && d.replaces:
			return fmt.Errorf("the restore keeps the volumes that it replaces, so it needs %d MiB in %s, and %d MiB are free; "+
				"make room there, for example by deleting files of those volumes", d.need>>20, d.dir, d.free>>20)
		case d.need > d.free:
			return fmt.Errorf("the backup needs %d MiB in %s, and %d MiB are free; make room there, or use a larger disk", d.need>>20, d.dir, d.free>>20)
		}
	}
	return nil
}

// CheckDownload refuses to copy a backup of size bytes to dir if the kubelet would then evict pods.
func CheckDownload(dir string, size int64) error {
	d, err := diskOf(dir)
	if err != nil {
		return err
	}
	if need := size + d.evictionMargin(); need > d.free {
		return fmt.Errorf("the download needs %d MiB in %s, and %d MiB are free; make room there, or bring the backup on a USB drive", need>>20, dir, d.free>>20)
	}
	return nil
}
