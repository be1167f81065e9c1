//go:build linux

package volumetar

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
)

// quietTime is how long ago a file's last change must be for its ctime to show the next one: clocks of file systems are coarse.
const quietTime = 2 * time.Second

// busyRule says what a pass does with a file that was changed within quietTime.
type busyRule bool

const (
	skipBusy busyRule = true
	takeBusy busyRule = false
)

// stamp changes whenever a file's content or attributes do. A program can set mtime, but not ctime.
type stamp struct {
	inode       uint64
	size, ctime int64
}

func stampOf(info fs.FileInfo) stamp {
	st := info.Sys().(*syscall.Stat_t)
	return stamp{st.Ino, st.Size, st.Ctim.Nano()}
}

// tree is a volume's directory, and what the archive has of it. All access goes through root, so that a pod cannot lead the backup
// out of its volume by a link.
type tree struct {
	volume backup.Volume
	root   *os.Root
	copied map[string]stamp // by path; the zero stamp if the entry must be written again
	buffer []byte
}

func openTree(v backup.Volume) (*tree, error) {
	root, err := os.OpenRoot(v.Path)
	if err != nil {
		return nil, fmt.Errorf("back up the claim %s: %w", v, err)
	}
	return &tree{volume: v, root: root, copied: map[string]stamp{}, buffer: make([]byte, 256<<10)}, nil
}

func (t *tree) close() { _ = t.root.Close() } // it was only read

// vanished reports whether a pod removed a file, or put another kind of file in its place, after the file was listed.
func vanished(err error) bool {
	var errno syscall.Errno
	if !errors.As(err, &errno) {
		return errors.As(err, new(*fs.PathError)) // os.Root met a link that leads out of the volume
	}
	return slices.Contains([]syscall.Errno{unix.ENOENT, unix.ENOTDIR, unix.ELOOP, unix.EINVAL, unix.ENXIO}, errno)
}

// walk calls visit for name and all below it that a backup keeps, a directory before its files.
func (t *tree) walk(ctx context.Context, name string, visit func(name string, info fs.FileInfo) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	info, err := t.root.Lstat(name)
	if err != nil {
		return unlessVanished(err)
	}
	if info.Mode().Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 {
		return nil
	}
	if err := visit(name, info); err != nil || !info.IsDir() {
		return err
	}
	dir, err := t.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return unlessVanished(err)
	}
	children, err := dir.Readdirnames(0)
	if err = errors.Join(err, dir.Close()); err != nil {
		return unlessVanished(err)
	}
	slices.Sort(children)
	for _, child := range children {
		if err := t.walk(ctx, path.Join(name, child), visit); err != nil {
			return err
		}
	}
	return nil
}

func unlessVanished(err error) error {
	if vanished(err) {
		return nil
	}
	return err
}

// copyChanges writes the entries by which the archive's copy becomes the volume as it is now.
func (t *tree) copyChanges(ctx context.Context, w *tar.Writer, busy busyRule) error {
	gone := maps.Clone(t.copied)
	firstNames := map[uint64]string{} // of files with several names, by inode
	err := t.walk(ctx, ".", func(name string, info fs.FileInfo) error {
		delete(gone, name)
		now := stampOf(info)
		if t.copied[name] == now {
			return nil
		}
		if _, hasParent := t.copied[path.Dir(name)]; !hasParent && name != "." {
			return nil // the directory was replaced while it was read; the next pass gets both
		}
		isBusy := busy == skipBusy && time.Since(time.Unix(0, now.ctime)).Abs() < quietTime
		if isBusy && !info.IsDir() {
			return nil
		}
		if err := t.copy(ctx, w, name, info, firstNames); err != nil {
			return err
		}
		if isBusy {
			t.copied[name] = stamp{}
		}
		return nil
	})
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		delete(t.copied, name)
		if err == nil {
			err = w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: t.entryName(name), PAXRecords: map[string]string{removedRecord: "1"}})
		}
	}
	if err != nil {
		return fmt.Errorf("back up the claim %s: %w", t.volume, err)
	}
	return nil
}

// checkUnchanged returns an error that wraps errChanged if the volume differs from the archive's copy.
func (t *tree) checkUnchanged(ctx context.Context) error {
	count := 0
	err := t.walk(ctx, ".", func(name string, info fs.FileInfo) error {
		if count++; t.copied[name] != stampOf(info) {
			return errChanged
		}
		return nil
	})
	if err == nil && count != len(t.copied) {
		err = errChanged
	}
	if err != nil {
		return fmt.Errorf("back up the claim %s: %w", t.volume, err)
	}
	return nil
}

func (t *tree) entryName(name string) string {
	return path.Join(backup.VolumesDir, t.volume.Name, name)
}

// copy writes one entry and remembers the stamp from before it was read. So any change during the reading shows later.
func (t *tree) copy(ctx context.Context, w *tar.Writer, name string, info fs.FileInfo, firstNames map[uint64]string) error {
	st := info.Sys().(*syscall.Stat_t)
	h := &tar.Header{
		Name: t.entryName(name), Mode: int64(st.Mode & 0o7777), Uid: int(st.Uid), Gid: int(st.Gid), ModTime: info.ModTime(), Format: tar.FormatPAX,
	}
	var content *os.File
	var err error
	switch first := firstNames[st.Ino]; {
	case info.Mode().Type() == fs.ModeSymlink:
		h.Typeflag = tar.TypeSymlink
		h.Linkname, err = t.root.Readlink(name)
	case first != "" && t.copied[first] == stampOf(info):
		h.Typeflag, h.Linkname = tar.TypeLink, t.entryName(first)
	default:
		content, err = t.open(name, h, info)
	}
	if err != nil {
		return unlessVanished(err)
	}
	defer content.Close() // also if it is nil
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	t.copied[name] = stampOf(info)
	if h.Typeflag != tar.TypeReg {
		return nil
	}
	if st.Nlink > 1 {
		firstNames[st.Ino] = name
	}
	return t.copyContent(ctx, w, content, h.Size)
}

// open opens the directory or regular file that info describes, and completes h.
func (t *tree) open(name string, h *tar.Header, info fs.FileInfo) (_ *os.File, err error) {
	f, err := t.root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0) // it may be a FIFO by now
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = f.Close() // it was only read
		}
	}()
	now, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !os.SameFile(info, now) || info.Mode().Type() != now.Mode().Type() {
		return nil, unix.ENOENT
	}
	h.Typeflag, h.Size = tar.TypeReg, info.Size()
	if info.IsDir() {
		h.Typeflag, h.Size, h.Name = tar.TypeDir, 0, h.Name+"/"
	}
	h.PAXRecords, err = t.readAttributes(f)
	return f, err
}

// copyContent writes exactly size bytes. If the file has shrunk, zeros follow; its stamp has changed, so it is copied again.
func (t *tree) copyContent(ctx context.Context, w io.Writer, f *os.File, size int64) error {
	// A write through a memory map changes ctime only if its page is clean, so all pages are written back first.
	const writeBack = unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WRITE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	if err := unix.SyncFileRange(int(f.Fd()), 0, 0, writeBack); err != nil {
		return fmt.Errorf("flush %s: %w", f.Name(), err)
	}
	for size > 0 {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		chunk := t.buffer[:min(size, int64(len(t.buffer)))]
		n, err := io.ReadFull(f, chunk)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
		clear(chunk[n:])
		if _, err := w.Write(chunk); err != nil {
			return err
		}
		size -= int64(len(chunk))
	}
	return nil
}

// readAttributes returns the extended attributes of f as PAX records.
func (t *tree) readAttributes(f *os.File) (map[string]string, error) {
	n, err := unix.Flistxattr(int(f.Fd()), t.buffer)
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list the attributes of %s: %w", f.Name(), err)
	}
	records := map[string]string{}
	for name := range strings.FieldsFuncSeq(string(t.buffer[:n]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Fgetxattr(int(f.Fd()), name, t.buffer)
		switch {
		case errors.Is(err, unix.ENODATA): // just removed
		case err != nil:
			return nil, fmt.Errorf("read the attribute %s of %s: %w", name, f.Name(), err)
		case !strings.Contains(name, "="): // which a PAX record cannot hold
			records[xattrPrefix+name] = string(t.buffer[:n])
		}
	}
	return records, nil
}
