package airgap

import (
	"fmt"
	"math"

	"golang.org/x/sys/unix"
)

// Space is room on a file system.
type Space struct{ Bytes, Inodes int64 }

func (s Space) plus(other Space) Space { return Space{s.Bytes + other.Bytes, s.Inodes + other.Inodes} }

// fileSpace returns the room of one file, directory or link: whole blocks of ext4, and at least one.
func fileSpace(size int64) Space {
	const block = 4096
	return Space{Bytes: max(1, (size+block-1)/block) * block, Inodes: 1}
}

// Disk is the file system that takes the images.
type Disk struct{ Size, Free Space }

// DiskOf returns the file system with dir.
func DiskOf(dir string) (Disk, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return Disk{}, fmt.Errorf("statfs %s: %w", dir, err)
	}
	d := Disk{Size: Space{int64(st.Blocks) * int64(st.Bsize), int64(st.Files)}, Free: Space{int64(st.Bavail) * int64(st.Bsize), int64(st.Ffree)}}
	if st.Files == 0 { // it makes inodes as it needs them
		d.Free.Inodes = math.MaxInt64
	}
	return d, nil
}

// shortage says what the disk lacks for an import that takes need, or returns "". The kubelet evicts pods below 5 % of free space or
// inodes, so an import leaves that, and room for the store. A small one may use all: without the pause image no pod starts.
func (d Disk) shortage(need Space) string {
	const small, forStore = 8 << 20, 256 << 20
	var keep Space
	if need.Bytes > small {
		keep = Space{Bytes: d.Size.Bytes/20 + min(d.Size.Bytes/20, forStore), Inodes: d.Size.Inodes / 20}
	}
	switch all := need.plus(keep); {
	case all.Bytes > d.Free.Bytes:
		return fmt.Sprintf("its import needs %d MiB, and %d MiB must stay free, but only %d MiB are", need.Bytes>>20+1, keep.Bytes>>20, d.Free.Bytes>>20)
	case all.Inodes > d.Free.Inodes:
		return fmt.Sprintf("its import needs %d inodes, and %d must stay free, but only %d are", need.Inodes, keep.Inodes, d.Free.Inodes)
	}
	return ""
}
