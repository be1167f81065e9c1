// Package wipe overwrites files and disks with zeros, so that no program can read what they held. Flash may keep old blocks in its
// spare area, which only discarding or encryption reaches.
package wipe

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"
)

// chunk is how many bytes are read and written at once.
const chunk = 1 << 20

// Progress gets how many bytes are done.
type Progress func(done, total int64)

// zero overwrites the bytes of f from start up to end. It skips those that are zero already, so a second run takes up where the first
// was cut, and flash is spared. After a bad block it goes on with the next ones.
func zero(ctx context.Context, f *os.File, start, end int64, progress Progress) (first error) {
	data, zeros := make([]byte, min(chunk, end-start)), make([]byte, min(chunk, end-start))
	for at := start; at < end; at += chunk {
		if err := ctx.Err(); err != nil {
			return err
		}
		progress(at, end)
		n := min(chunk, end-at)
		if _, err := f.ReadAt(data[:n], at); err == nil && bytes.Equal(data[:n], zeros[:n]) {
			continue
		}
		if _, err := f.WriteAt(zeros[:n], at); first == nil {
			first = err
		}
	}
	return first
}

// File overwrites a file in place, and flushes it. It is no error if the file does not exist.
func File(path string) error { return file(path, (*os.File).Sync) }

func file(path string, flush func(*os.File) error) error {
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	size, err := f.Seek(0, io.SeekEnd)
	for at := int64(0); err == nil && at < size; { // it leaves the holes alone
		var start int64
		if start, err = f.Seek(at, unix.SEEK_DATA); errors.Is(err, unix.ENXIO) {
			err = nil
			break
		}
		if err == nil {
			at, err = f.Seek(start, unix.SEEK_HOLE)
		}
		if err == nil {
			err = zero(context.Background(), f, start, at, func(int64, int64) {})
		}
	}
	return errors.Join(err, flush(f), f.Close())
}

// Tree overwrites all files below dir, and then removes dir. It follows no link. It is no error if dir does not exist.
func Tree(dir string) error {
	f, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close() // read only
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		return file(path, func(*os.File) error { return nil })
	})
	// The kernel drops what it has not written of a file that is removed.
	if err := errors.Join(err, unix.Syncfs(int(f.Fd()))); err != nil {
		return err
	}
	return os.RemoveAll(dir)
}

// Device overwrites all of a partition or a disk, and then discards its blocks if it can. The first MiB comes last: while that is
// not zero, the work is not done.
func Device(ctx context.Context, path string, progress Progress) (err error) {
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_EXCL, 0) // the kernel refuses a device that is mounted
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	head := min(chunk, size)
	if err := errors.Join(zero(ctx, f, head, size, progress), f.Sync()); err != nil {
		return err
	}
	if rest := [2]uint64{uint64(head), uint64(size - head)}; ioctl(f, unix.BLKSECDISCARD, unsafe.Pointer(&rest)) != nil {
		_ = ioctl(f, unix.BLKDISCARD, unsafe.Pointer(&rest)) // many disks can do neither
	}
	if err := errors.Join(zero(ctx, f, 0, head, func(int64, int64) {}), f.Sync()); err != nil {
		return err
	}
	progress(size, size)
	return nil
}

// Done reports whether Device has nothing left to do at path.
func Done(path string) (bool, error) {
	f, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close() // read only
	head, err := io.ReadAll(io.LimitReader(f, chunk))
	return err == nil && bytes.Count(head, []byte{0}) == len(head), err
}

func ioctl(f *os.File, request uintptr, argument unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(argument)); errno != 0 {
		return errno
	}
	return nil
}
