package commands

import (
	"bytes"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// memorySpool is the most input that stays in memory, in bytes. So config files and keys never reach the disk this way, and
// they arrive when the disk is full.
const memorySpool = 1 << 20

// spool reads all of from, and returns it as a file without a name, open at its start. Large input lies in dir.
func spool(from io.Reader, dir string) (*os.File, error) {
	head, err := io.ReadAll(io.LimitReader(from, memorySpool+1))
	if err != nil {
		return nil, err
	}
	f, err := namelessFile(dir, len(head) <= memorySpool)
	if err != nil {
		return nil, err
	}
	if _, err = io.Copy(f, io.MultiReader(bytes.NewReader(head), from)); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func namelessFile(dir string, inMemory bool) (*os.File, error) {
	if !inMemory {
		return os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	}
	fd, err := unix.MemfdCreate("input", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	return os.NewFile(uintptr(fd), "input"), nil
}
