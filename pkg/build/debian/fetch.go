package debian

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/build/progress"
)

// aptHelper downloads through apt's own transports, proxies and credentials.
const aptHelper = "/usr/lib/apt/apt-helper"

// Fetch downloads packages that the cache lacks and returns their files in the
// order of pkgs. Every file's digest is checked, cached or not.
//
// A mirror drops a package when an update replaces it. So after a failed download Fetch renews the package lists, and
// WithSteadyLists then starts its caller again.
func (a *Archive) Fetch(ctx context.Context, pkgs []Package) ([]string, error) {
	files := make([]remoteFile, 0, len(pkgs))
	for _, p := range pkgs {
		files = append(files, remoteFile{uri: p.uri, fallback: p.fallback, name: p.Name, sha256: p.SHA256})
	}
	return a.fetch(ctx, files)
}

// stored returns the path that f has in the cache.
func (a *Archive) stored(f remoteFile) string { return filepath.Join(a.store(), f.sha256) }

func (a *Archive) store() string { return filepath.Join(a.cache.Dir(), "debian-files") }

func (a *Archive) fetch(ctx context.Context, files []remoteFile) (paths []string, err error) {
	var missing []remoteFile
	for _, f := range files {
		path := a.stored(f)
		paths = append(paths, path)
		if err := verify(path, f.sha256); err == nil {
			continue
		} else if !errors.Is(err, fs.ErrNotExist) {
			if err := os.Remove(path); err != nil {
				return nil, err
			}
		}
		if f.uri == "" {
			return nil, fmt.Errorf("fetch %s: not in the cache, and not from Resolve", f.name)
		}
		missing = append(missing, f)
	}
	if len(missing) == 0 {
		return paths, nil
	}
	defer progress.FromContext(ctx).Start(fmt.Sprintf("debian: download %d files", len(missing))).Done(&err)
	var listed []remoteFile
	for _, f := range missing {
		if f.fallback == "" {
			listed = append(listed, f)
		} else if err := a.downloadPinned(ctx, f); err != nil {
			return nil, err
		}
	}
	if err := a.download(ctx, listed...); err != nil {
		return nil, errors.Join(err, a.update(ctx, 0))
	}
	return paths, nil
}

// download puts files into the cache, if their digests are right.
func (a *Archive) download(ctx context.Context, files ...remoteFile) error {
	if len(files) == 0 {
		return nil
	}
	if err := os.MkdirAll(a.store(), 0o755); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp(a.store(), "download.*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	args := []string{"download-file"}
	for _, f := range files {
		args = append(args, f.uri, filepath.Join(tmp, f.sha256), "SHA256:"+f.sha256)
	}
	if _, err := a.run(ctx, aptHelper, args...); err != nil {
		return err
	}
	for _, f := range files {
		got := filepath.Join(tmp, f.sha256)
		if err := verify(got, f.sha256); err != nil {
			return fmt.Errorf("download %s: %w", f.uri, err)
		}
		if err := os.Rename(got, a.stored(f)); err != nil {
			return err
		}
	}
	return nil
}

// verify compares the digest of a file with want, in hex.
func verify(path, want string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return fmt.Errorf("hash %s: %w", path, err)
	}
	if got := hex.EncodeToString(h.Sum(nil)); got != want {
		return fmt.Errorf("%s: its SHA-256 is %s; expected %s", path, got, want)
	}
	return nil
}
