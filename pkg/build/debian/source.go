package debian

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/cache"
)

// Source returns the unpacked source of a pinned source package,
// with Debian's patches applied, and its version. The directory must not be
// changed: build in a copy. It needs dpkg-dev on the build machine.
func (a *Archive) Source(ctx context.Context, pkg string) (dir, version string, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("debian source %s: %w", pkg, err)
		}
	}()
	p, ok := sourcePins[pkg]
	if !ok {
		return "", "", errors.New("it is not pinned: add it to pkg/build/debian/pins.go")
	}
	var files []remoteFile
	var dsc string
	key := cache.NewKey("debian-source")
	for _, pinned := range p.files {
		f := a.locate(pinned)
		if strings.HasSuffix(f.name, ".dsc") {
			dsc = f.name
		}
		files = append(files, f)
		key.String(f.name, f.sha256)
	}
	entry, err := a.cache.Get(ctx, key, func(ctx context.Context, dir string) error {
		return a.unpackSource(ctx, dir, dsc, files)
	})
	return filepath.Join(entry, "source"), p.version, err
}

// unpackSource fills dir/source. The files need their own names for that,
// because the .dsc lists them by name.
func (a *Archive) unpackSource(ctx context.Context, dir, dsc string, files []remoteFile) error {
	paths, err := a.fetch(ctx, files)
	if err != nil {
		return err
	}
	parts := filepath.Join(dir, "parts")
	if err := os.Mkdir(parts, 0o755); err != nil {
		return err
	}
	for i, f := range files {
		if err := os.Symlink(paths[i], filepath.Join(parts, f.name)); err != nil {
			return err
		}
	}
	// The pin has the digests of all parts, and fetch has checked them.
	if _, err := output(ctx, "dpkg-source", "--no-check", "--extract", filepath.Join(parts, dsc), filepath.Join(dir, "source")); err != nil {
		return err
	}
	return os.RemoveAll(parts)
}
