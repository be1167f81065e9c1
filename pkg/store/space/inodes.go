package space

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
)

const (
	// reservedInodes is enough for the files that the store creates in some days.
	reservedInodes = 64
	// StartInodes is what a start without inodes frees. The reserve has that for several starts, because whoever took the other
	// inodes may take these too.
	StartInodes = 192
	starts      = 4
)

// Inodes is a directory of empty files that keeps inodes free. ext4 reserves blocks for the system, but no inodes.
type Inodes struct {
	dir  string
	size int64
}

// InodeReserve returns the reserve in dir for a running store. A Monitor allocates it (see Monitor.KeepInodes).
func InodeReserve(dir string) *Inodes { return &Inodes{dir, reservedInodes} }

// StartInodeReserve returns the reserve in dir that only a start frees.
func StartInodeReserve(dir string) *Inodes { return &Inodes{dir, starts * StartInodes} }

// Size returns how many inodes the reserve should take.
func (r *Inodes) Size() int64 { return r.size }

// Held returns how many inodes the reserve takes now.
func (r *Inodes) Held() int64 {
	files, _ := os.ReadDir(r.dir) // What cannot be listed cannot be freed.
	return int64(len(files))
}

// Rebuild creates the files that are missing.
func (r *Inodes) Rebuild() error {
	err := os.MkdirAll(r.dir, 0o700)
	for i := int64(0); i < r.size && err == nil; i++ {
		err = os.WriteFile(filepath.Join(r.dir, strconv.FormatInt(i, 10)), nil, 0o600)
	}
	if err != nil {
		return fmt.Errorf("reserve %d inodes: %w", r.size, err)
	}
	return nil
}

// Release frees all inodes.
func (r *Inodes) Release() error { return r.Free(r.size) }

// Free frees n inodes, or as many as are left.
func (r *Inodes) Free(n int64) error {
	files, err := os.ReadDir(r.dir)
	for _, f := range files[:min(n, int64(len(files)))] {
		err = errors.Join(err, os.Remove(filepath.Join(r.dir, f.Name())))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("release reserved inodes: %w", err)
	}
	return nil
}
