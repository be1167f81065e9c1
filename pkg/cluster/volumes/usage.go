package volumes

import (
	"context"
	"syscall"
)

// Disk is a directory with volumes, and the room on its file system.
type Disk struct {
	Dir       string `json:"dir"`
	SizeBytes int64  `json:"size_bytes"`
	FreeBytes int64  `json:"free_bytes"`
}

// Used is a Directory with the room that its files take.
type Used struct {
	Directory
	UsedBytes int64 `json:"used_bytes"`
}

// Disks returns those of l's directories that this machine has. The others are the nodePath of other machines.
func (l List) Disks() (all []Disk) {
	for _, dir := range l.Dirs {
		var st syscall.Statfs_t
		if syscall.Statfs(dir, &st) == nil {
			all = append(all, Disk{dir, int64(st.Blocks) * int64(st.Bsize), int64(st.Bavail) * int64(st.Bsize)})
		}
	}
	return all
}

// Measure returns the room that each of dirs takes.
func Measure(ctx context.Context, dirs []Directory) ([]Used, error) {
	all := []Used{}
	for _, d := range dirs {
		used, err := DiskUsage(ctx, d.Path)
		if err != nil {
			return nil, err
		}
		all = append(all, Used{d, used})
	}
	return all, nil
}
