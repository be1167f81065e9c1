package target

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cairn-os/cairn/pkg/backup/limit"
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
	rate     int64 // of Put, in bytes per second; 0: no limit
	progress func()
}

// Folder returns the Target in a directory.
func Folder(dir string) Target { return folder{dir: dir, progress: func() {}} }

func (d folder) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(d.dir, name)
	file, err := os.OpenFile(path+partialSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	// A file server gets the data when they are flushed, so with a limit that happens each second.
	flushing := &flusher{ctx: ctx, file: file, every: min(cmp.Or(d.rate, flushEvery), flushEvery), progress: d.progress}
	if err = write(limit.Rate(ctx, flushing, d.rate)); err == nil {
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
	every    int64 // bytes
	dirty    int64
}

func (f *flusher) Write(p []byte) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := f.file.Write(p)
	if f.dirty += int64(n); err == nil && f.dirty >= f.every {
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

func (d folder) Mark(_ context.Context, cluster string) error {
	return os.WriteFile(filepath.Join(d.dir, markPrefix+cluster), []byte(markText), 0o600)
}

func (d folder) Marked(_ context.Context, cluster string) (bool, error) {
	_, err := os.Stat(filepath.Join(d.dir, markPrefix+cluster))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Fetch copies a backup from t to a new file at path. The file appears only when it is complete.
func Fetch(ctx context.Context, t Target, name, path string) error {
	if _, err := os.Lstat(path); err == nil {
		return &os.PathError{Op: "create", Path: path, Err: os.ErrExist}
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Create(path, func(f *os.File) error {
		return t.Get(ctx, name, &flusher{ctx: ctx, file: f, every: flushEvery, progress: func() {}})
	})
}
