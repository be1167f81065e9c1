package debian

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/progress"
)

// update fetches the lists unless they were made from the same sources less
// than age ago.
func (a *Archive) update(ctx context.Context, age time.Duration) (err error) {
	unlock, err := cache.Lock(ctx, a.path("update.lock"))
	if err != nil {
		return err
	}
	defer unlock()
	sources, err := os.ReadFile(a.path("sources.list"))
	if err != nil {
		return err
	}
	stamp := a.path("updated")
	known := false
	if info, err := os.Stat(stamp); err == nil {
		made, err := os.ReadFile(stamp)
		if err != nil {
			return err
		}
		known = bytes.Equal(made, sources)
		if known && time.Since(info.ModTime()) < age {
			return nil
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	p := progress.FromContext(ctx)
	step := p.Start("debian: fetch package lists for " + a.arch)
	defer step.Done(&err)
	if _, err := a.run(ctx, "apt-get", "update", "-qq", "-o", "APT::Update::Error-Mode=any"); err != nil {
		if known && ctx.Err() == nil {
			step.Update(fmt.Sprintf("old lists serve: %v", err))
			return nil
		}
		return err
	}
	return replaceStamp(stamp, sources)
}

// replaceStamp is replaceFile that counts as new even when nothing changed.
func replaceStamp(path string, data []byte) error {
	if err := replaceFile(path, string(data)); err != nil {
		return err
	}
	now := time.Now()
	return os.Chtimes(path, now, now)
}

// WithSteadyLists calls use, and calls it again if the package lists of one of the archives have changed meanwhile. They change
// when Fetch misses a file that an update has replaced on the mirror, and when another process fetches them. So use can resolve
// packages and fetch them, and all that it gets is of one state of the archive.
func WithSteadyLists(ctx context.Context, use func() error, archives ...*Archive) error {
	const attempts = 3
	var err error
	for range attempts {
		before, beforeErr := listsDigest(archives)
		err = use()
		after, afterErr := listsDigest(archives)
		if before == after || ctx.Err() != nil {
			return errors.Join(err, beforeErr, afterErr)
		}
		progress.FromContext(ctx).Note("debian: the package lists have changed; resolve the packages again")
	}
	return errors.Join(fmt.Errorf("debian's package lists changed %d times during the build: try again later", attempts), err)
}

// listsDigest returns the digest of the archives' Release files, which hold the digests of their lists.
func listsDigest(archives []*Archive) (string, error) {
	key := cache.NewKey("lists")
	for _, a := range archives {
		files, err := fs.Glob(os.DirFS(a.path("lists")), "*Release")
		if err != nil {
			return "", err
		}
		for _, file := range files {
			if err := key.File(a.path("lists", file)); err != nil {
				return "", err
			}
		}
	}
	return key.Sum(), nil
}
