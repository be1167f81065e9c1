package target

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// partialSuffix ends the name of a copy that is not complete.
	partialSuffix = ".partial"
	// flushEvery bounds what waits in memory for a slow drive. It also keeps the last flush from looking like a hang.
	flushEvery = 8 << 20
)

// folder is a Target in a directory.
type folder struct {
	dir      string
	progress func()
}

func (d folder) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(d.dir, name)
	file, err := os.OpenFile(path+partialSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = write(&flusher{ctx: ctx, file: file, progress: d.progress}); err == nil {
		err = file.Sync()
	}
	if closed := file.Close(); err == nil {
		err = closed
	}
	if err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		_ = os.Remove(file.Name()) // or else the next Sweep does
		return err
	}
	if err := atomicfile.SyncDir(d.dir); !errors.Is(err, syscall.EINVAL) { // some file servers cannot flush a directory
		return err
	}
	return nil
}

// flusher writes to a file until ctx ends, and flushes it every few megabytes.
type flusher struct {
	ctx      context.Context
	file     *os.File
	progress func()
	dirty    int
}

func (f *flusher) Write(p []byte) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := f.file.Write(p)
	if f.dirty += n; err == nil && f.dirty >= flushEvery {
		f.dirty, err = 0, f.file.Sync()
	}
	f.progress()
	return n, err
}

func (d folder) List(context.Context) (all []File, err error) {
	entries, err := os.ReadDir(d.dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil || !info.Mode().IsRegular() { // another machine may just have removed it
			continue
		}
		if f, ok := parse(e.Name(), info.Size()); ok {
			all = append(all, f)
		}
	}
	return all, nil
}

func (d folder) Get(_ context.Context, name string, w io.Writer) error {
	file, err := os.Open(filepath.Join(d.dir, name))
	if err != nil {
		return err
	}
	defer file.Close() // read only
	_, err = io.Copy(w, file)
	return err
}

func (d folder) Remove(_ context.Context, name string) error {
	return os.Remove(filepath.Join(d.dir, name))
}

func (d folder) Sweep(ctx context.Context, installation string) error {
	entries, err := os.ReadDir(d.dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if name, partial := strings.CutSuffix(e.Name(), partialSuffix); partial && madeBy(name, installation) {
			err = errors.Join(err, d.Remove(ctx, e.Name()))
		}
	}
	return err
}

// Fetch copies a backup from t to a new file at path. The file appears only when it is complete.
func Fetch(ctx context.Context, t Target, name, path string) error {
	if _, err := os.Lstat(path); err == nil {
		return &os.PathError{Op: "create", Path: path, Err: os.ErrExist}
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Create(path, func(f *os.File) error { return t.Get(ctx, name, &flusher{ctx: ctx, file: f, progress: func() {}}) })
}
