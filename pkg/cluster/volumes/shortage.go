package volumes

import (
	"slices"

	"golang.org/x/sys/unix"
)

// Percentages of a disk that should be free.
const (
	// The kubelet deletes unused images when less than imagePercent of the data partition is free. The trash gives way a little earlier.
	imagePercent = 20
	imageMargin  = 2
	// reservePercent is where a disk counts as short of space or inodes.
	reservePercent = 10
	// EvictionPercent is where the kubelet evicts pods.
	EvictionPercent = 5
	// fullPercent is where writes are about to fail.
	fullPercent = 1
)

// Room is an amount of a file system.
type Room struct{ Bytes, Inodes int64 }

func (r Room) covers(need Room) bool { return r.Bytes >= need.Bytes && r.Inodes >= need.Inodes }

// FileSystem is the size of a file system, and what pods may still use of it. One without a fixed number of inodes has 0.
type FileSystem struct{ Size, Free Room }

// FileSystemOf returns the file system with path.
func FileSystemOf(path string) (FileSystem, error) {
	var st unix.Statfs_t
	err := unix.Statfs(path, &st)
	return FileSystem{
		Size: Room{int64(st.Blocks) * int64(st.Bsize), int64(st.Files)},
		Free: Room{int64(st.Bavail) * int64(st.Bsize), int64(st.Ffree)},
	}, err
}

// IsShort reports whether less than a tenth of the space or the inodes is free.
func (f FileSystem) IsShort() bool { return len(f.shortages(false)) > 0 }

// lack returns by how much the free room is less than percent.
func (f FileSystem) lack(percent int64) Room {
	return Room{max(f.Size.Bytes*percent/100-f.Free.Bytes, 0), max(f.Size.Inodes*percent/100-f.Free.Inodes, 0)}
}

// shortages returns what f lacks for each limit that it is below, the highest limit first. Each is either bytes or inodes.
func (f FileSystem) shortages(hasImages bool) (all []Room) {
	if hasImages {
		all = append(all, Room{Bytes: f.lack(imagePercent + imageMargin).Bytes}, Room{Bytes: f.lack(imagePercent).Bytes})
	}
	for _, percent := range []int64{reservePercent, EvictionPercent, fullPercent} {
		all = append(all, Room{Bytes: f.lack(percent).Bytes}, Room{Inodes: f.lack(percent).Inodes})
	}
	return slices.DeleteFunc(all, func(r Room) bool { return r == Room{} })
}

// relief returns the entries whose removal ends the first of the shortages that they can end, or none. It prefers old entries, and leaves
// out each one that is not needed.
func relief(shortages []Room, entries []entry, size func(entry) Room) (chosen []entry) {
	if len(shortages) == 0 {
		return nil // without measuring
	}
	var sum Room
	for _, e := range entries {
		sum = Room{sum.Bytes + size(e).Bytes, sum.Inodes + size(e).Inodes}
	}
	i := slices.IndexFunc(shortages, sum.covers)
	if i < 0 {
		return nil
	}
	for _, e := range slices.Backward(entries) {
		if without := (Room{sum.Bytes - size(e).Bytes, sum.Inodes - size(e).Inodes}); without.covers(shortages[i]) {
			sum = without
		} else {
			chosen = append(chosen, e)
		}
	}
	slices.Reverse(chosen)
	return chosen
}
