package volumes

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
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
		if f, err := FileSystemOf(dir); err == nil {
			all = append(all, Disk{dir, f.Size.Bytes, f.Free.Bytes})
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
		all = append(all, Used{d, used.Bytes})
	}
	return all, nil
}

// DiskUsage counts as du(1) does: holes not at all, and a file with several names once. Its memory does not grow with the number of files
// in a directory. With an error, it returns what it could read.
func DiskUsage(ctx context.Context, dir string) (Room, error) {
	c := counter{linked: map[uint64]bool{}}
	info, err := os.Lstat(dir)
	if err == nil {
		err = c.add(ctx, dir, info)
	}
	return c.used, ignoreMissing(err)
}

type counter struct {
	used   Room
	linked map[uint64]bool // the files with several names that are counted
}

// add counts a file, or a directory with all below it. It returns the first error.
func (c *counter) add(ctx context.Context, path string, info os.FileInfo) (first error) {
	file := info.Sys().(*syscall.Stat_t)
	if !c.linked[file.Ino] {
		c.used = Room{c.used.Bytes + file.Blocks*512, c.used.Inodes + 1}
	}
	if !info.IsDir() {
		if file.Nlink > 1 {
			c.linked[file.Ino] = true
		}
		return nil
	}
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0) // its pod may have replaced it
	if err != nil {
		return ignoreMissing(err)
	}
	defer dir.Close()
	for ctx.Err() == nil {
		files, err := dir.Readdir(256)
		for _, f := range files {
			first = cmp.Or(first, c.add(ctx, filepath.Join(path, f.Name()), f))
		}
		if errors.Is(err, io.EOF) {
			return first
		}
		if err != nil {
			return cmp.Or(first, ignoreMissing(err))
		}
	}
	return ctx.Err()
}
