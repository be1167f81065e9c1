//go:build linux

package volumetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
)

// holeSize is the size of the blocks of zeros that become holes, so that a sparse file stays sparse.
const holeSize = 64 << 10

// Extractor makes a volume's directory from its entries. No entry can reach out of that directory.
type Extractor struct {
	root   *os.Root
	prefix string                 // of the volume's entries
	dirs   map[string]*tar.Header // whose attributes Close sets, because new files change a directory's time and inherit its ACL
	block  []byte
	zeros  []byte
}

// NewExtractor creates dir for the files of v. It must not exist.
func NewExtractor(v backup.Volume, dir string) (*Extractor, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	return &Extractor{
		root: root, prefix: path.Join(backup.VolumesDir, v.Name) + "/", dirs: map[string]*tar.Header{},
		block: make([]byte, holeSize), zeros: make([]byte, holeSize),
	}, nil
}

// Add applies an entry. name is its path inside the volume.
func (e *Extractor) Add(name string, h *tar.Header, content io.Reader) error {
	if h.Typeflag == tar.TypeDir {
		return e.addDir(name, h)
	}
	if err := e.remove(name); err != nil || h.PAXRecords[removedRecord] != "" {
		return err
	}
	switch h.Typeflag {
	case tar.TypeReg:
		return e.addFile(name, h, content)
	case tar.TypeLink:
		return e.root.Link(strings.TrimPrefix(h.Linkname, e.prefix), name)
	case tar.TypeSymlink:
		if err := e.root.Symlink(h.Linkname, name); err != nil {
			return err
		}
		return e.root.Lchown(name, h.Uid, h.Gid)
	}
	return fmt.Errorf("%w: %s is of the type %q", backup.ErrNotBackup, h.Name, h.Typeflag)
}

// remove removes what an earlier entry made.
func (e *Extractor) remove(name string) error {
	if parent := path.Dir(name); e.dirs[parent] == nil {
		return nil // it went with its directory. A link in that directory's place must not be followed.
	}
	if e.dirs[name] != nil {
		for dir := range e.dirs {
			if dir == name || strings.HasPrefix(dir, name+"/") {
				delete(e.dirs, dir)
			}
		}
	}
	return e.root.RemoveAll(name)
}

func (e *Extractor) addDir(name string, h *tar.Header) error {
	if e.dirs[name] == nil && name != "." {
		if err := errors.Join(e.remove(name), e.root.Mkdir(name, 0o700)); err != nil {
			return err
		}
	}
	e.dirs[name] = h
	return nil
}

func (e *Extractor) addFile(name string, h *tar.Header, content io.Reader) error {
	f, err := e.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = e.writeSparse(f, content, h.Size)
	if err == nil {
		err = e.setAttributes(f, name, h)
	}
	return errors.Join(err, f.Close())
}

func (e *Extractor) writeSparse(f *os.File, content io.Reader, size int64) error {
	for at := int64(0); at < size; at += holeSize {
		block := e.block[:min(holeSize, size-at)]
		if _, err := io.ReadFull(content, block); err != nil {
			return err
		}
		if bytes.Equal(block, e.zeros) {
			continue
		}
		if _, err := f.WriteAt(block, at); err != nil {
			return err
		}
	}
	return f.Truncate(size)
}

// setAttributes sets the owner first, because that clears set-user-ID and capabilities.
func (e *Extractor) setAttributes(f *os.File, name string, h *tar.Header) error {
	const bits = fs.ModePerm | fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky
	if err := errors.Join(f.Chown(h.Uid, h.Gid), f.Chmod(h.FileInfo().Mode()&bits)); err != nil {
		return err
	}
	for key, value := range h.PAXRecords {
		if attribute, ok := strings.CutPrefix(key, xattrPrefix); ok {
			if err := unix.Fsetxattr(int(f.Fd()), attribute, []byte(value), 0); err != nil {
				return fmt.Errorf("set the attribute %s of %s: %w", attribute, f.Name(), err)
			}
		}
	}
	return e.root.Chtimes(name, h.ModTime, h.ModTime)
}

// Close gives the directories their attributes. It does not flush them to the disk.
func (e *Extractor) Close() error {
	defer e.root.Close()
	for name, h := range e.dirs {
		dir, err := e.root.Open(name)
		if err != nil {
			return err
		}
		if err := errors.Join(e.setAttributes(dir, name, h), dir.Close()); err != nil {
			return err
		}
	}
	return nil
}
