package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// createFile makes a new file with what write writes. The file gets its name only when it is complete and on the disk.
func createFile(file string, write func(io.Writer) error) (err error) {
	if _, err := os.Lstat(file); err == nil {
		return fmt.Errorf("%s exists: name a file that does not", file)
	}
	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".*.partial") // not hidden: a kill leaves it
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	err = write(f)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	// A link does not replace a file that somebody has made meanwhile.
	switch err = os.Link(f.Name(), file); {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("%s exists: name a file that does not", file)
	case err != nil:
		err = os.Rename(f.Name(), file) // FAT has no links.
	default:
		err = os.Remove(f.Name())
	}
	if err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(file))
}
