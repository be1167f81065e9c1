package backup

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/cairn-os/cairn/pkg/config"
)

// window is how far back zstd looks, in bytes. It bounds the memory of writer and reader.
const window = 2 << 20

// Source is what goes into a backup.
type Source struct {
	Header Header
	Config []byte
	// Dir is /var/lib/cairn, for manifests, static charts and static pods.
	Dir string
	// Membership and Keys are those of a server, if Header.Cluster is true.
	Membership []byte
	Keys       ClusterKeys
	// Store writes the snapshot, exactly Header.StoreBytes bytes. It is not called if those are 0.
	Store func(ctx context.Context, w io.Writer) error
	// Volumes writes the entries below VolumesDir. It is not called if the Header lists no volume.
	Volumes func(ctx context.Context, w *tar.Writer) error
}

// Write streams a backup of s to w. After an error, what it wrote is no backup, and no reader accepts it. It refuses a server
// whose keys are incomplete.
func Write(ctx context.Context, w io.Writer, to Keys, s Source) (Summary, error) {
	recipients, err := to.recipients()
	if err != nil {
		return Summary{}, err
	}
	if s.Header.Cluster {
		if err := s.Keys.Check(); err != nil {
			return Summary{}, fmt.Errorf("a backup of this server could not be restored: %w", err)
		}
	}
	s.Header.Format, s.Header.Recipients = format, config.RecipientNames(to.Recipients, to.Passphrase)
	if len(s.Header.StaticPods) == 0 {
		s.Header.Format = formatWithoutStaticPods
	}
	counted := &countingWriter{w: w}
	encrypted, err := age.Encrypt(counted, recipients...)
	if err != nil {
		return Summary{}, fmt.Errorf("encrypt the backup: %w", err)
	}
	debug.FreeOSMemory() // that of scrypt
	compressed, err := newCompressor(encrypted)
	if err != nil {
		return Summary{}, err
	}
	archive := tar.NewWriter(compressed)
	if err := s.write(ctx, archive); err != nil {
		return Summary{}, err
	}
	// Only a complete archive is closed: closing writes the last chunk, by which age tells a whole file from a part.
	for _, layer := range []io.Closer{archive, compressed, encrypted} {
		if err := layer.Close(); err != nil {
			return Summary{}, err
		}
	}
	return Summary{Header: s.Header, Bytes: counted.n}, nil
}

func newCompressor(w io.Writer) (*zstd.Encoder, error) {
	return zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(window))
}

func (s Source) write(ctx context.Context, w *tar.Writer) error {
	header, err := json.MarshalIndent(s.Header, "", "  ")
	if err == nil {
		err = checkHeaderSize(header)
	}
	if err != nil {
		return err
	}
	if err := errors.Join(s.writeFile(w, headerEntry, header), s.writeFile(w, configEntry, s.Config)); err != nil {
		return err
	}
	if s.Header.Cluster {
		if err := s.writeCluster(ctx, w); err != nil {
			return err
		}
	}
	for _, name := range s.Header.StaticPods {
		if err := s.writeDir(w, path.Join(StaticPodsDir, name)); err != nil {
			return fmt.Errorf("back up the static pod %s: %w", name, err)
		}
	}
	if len(s.Header.Volumes) == 0 {
		return nil
	}
	return s.Volumes(ctx, w)
}

func (s Source) writeCluster(ctx context.Context, w *tar.Writer) error {
	if err := s.writeFile(w, membershipEntry, s.Membership); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(s.Keys)) {
		if err := s.writeFile(w, name, s.Keys[name]); err != nil {
			return err
		}
	}
	for _, dir := range []string{ManifestsDir, StaticDir} {
		if err := s.writeDir(w, dir); err != nil {
			return fmt.Errorf("back up %s: %w", filepath.Join(s.Dir, dir), err)
		}
	}
	if s.Header.StoreBytes == 0 {
		return nil
	}
	if err := w.WriteHeader(s.entry(StoreEntry, s.Header.StoreBytes)); err != nil {
		return err
	}
	return s.Store(ctx, w)
}

// writeDir writes the file dir, or the files below it. A link to a file becomes that file, because its target is not in the backup.
func (s Source) writeDir(w *tar.Writer, dir string) error {
	files := os.DirFS(s.Dir)
	return fs.WalkDir(files, dir, func(name string, _ fs.DirEntry, err error) error {
		if err == nil {
			err = s.copyFile(w, files, name)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // just deleted, or a link to nothing
		}
		return err
	})
}

func (s Source) copyFile(w *tar.Writer, files fs.FS, name string) error {
	if info, err := fs.Stat(files, name); err != nil || !info.Mode().IsRegular() {
		return err
	}
	f, err := files.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := w.WriteHeader(s.entry(name, info.Size())); err != nil {
		return err
	}
	if _, err := io.CopyN(w, f, info.Size()); err != nil {
		return fmt.Errorf("copy %s: %w", name, err)
	}
	return nil
}

func (s Source) writeFile(w *tar.Writer, name string, data []byte) error {
	if err := w.WriteHeader(s.entry(name, int64(len(data)))); err != nil {
		return err
	}
	_, err := w.Write(data)
	return err
}

func (s Source) entry(name string, size int64) *tar.Header {
	return &tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o600, ModTime: s.Header.Time}
}

type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}
