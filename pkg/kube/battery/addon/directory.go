package addon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// lookInterval is how often the directory is listed. A file counts when two looks find it the same: half a copy would delete the
	// objects of its other half.
	lookInterval = 3 * time.Second
	// After a failure the files are applied again, first soon and then less often.
	firstRetry, lastRetry = 5 * time.Second, 2 * time.Minute
)

// stamp tells whether a file has changed.
type stamp struct{ size, modified int64 }

// Follow applies the files in dir and below it until ctx ends: all at first, then those that change. As in k3s, NAME.skip hides the
// file NAME, and deleting a file deletes no object.
func (a *Applier) Follow(ctx context.Context, dir string, log *slog.Logger) {
	applied, before := map[string]stamp{}, list(dir)
	var again time.Time
	for pause := firstRetry; ctx.Err() == nil; _ = retry.Pause(ctx, lookInterval) {
		now := list(dir)
		if !maps.Equal(now, before) {
			before, again, pause = now, time.Time{}, firstRetry
			continue
		}
		if maps.Equal(now, applied) || time.Now().Before(again) {
			continue
		}
		if err := a.Sync(ctx, read(now, applied)...); err != nil {
			log.Warn("manifests not applied", "error", err, "retry", pause)
			again, pause = time.Now().Add(pause), min(2*pause, lastRetry)
			continue
		}
		applied = now
	}
}

// list returns the manifests' files by path.
func list(dir string) map[string]stamp {
	files := map[string]stamp{}
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { // what cannot be listed has no files
		if strings.Contains(strings.TrimPrefix(path, dir), "/.") || !slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(path)) {
			return nil
		}
		if _, err := os.Stat(path + ".skip"); err == nil {
			return nil
		}
		// An empty file is what a power cut leaves of a copy. It must not delete objects.
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Size() > 0 {
			files[path] = stamp{info.Size(), info.ModTime().UnixNano()}
		}
		return nil
	})
	return files
}

// read returns the manifests of the files that differ from those applied, sorted by path.
func read(files, applied map[string]stamp) []Manifest {
	notInNames := regexp.MustCompile(`[^a-z0-9]+`)
	var all []Manifest
	for _, path := range slices.Sorted(maps.Keys(files)) {
		base := strings.ToLower(strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)))
		m := Manifest{Name: strings.Trim(notInNames.ReplaceAllString(base, "-"), "-"), Source: path}
		if m.Name == "" || strings.HasPrefix(m.Name, builtInPrefix) {
			m.Name = strings.TrimSuffix("file-"+m.Name, "-")
		}
		if i := slices.IndexFunc(all, func(other Manifest) bool { return other.Name == m.Name }); i >= 0 {
			all[i].problem = fmt.Errorf("%s has the same name; rename one of the two files", path)
			delete(applied, all[i].Source)
			continue
		}
		all = append(all, m)
	}
	all = slices.DeleteFunc(all, func(m Manifest) bool { return applied[m.Source] == files[m.Source] })
	for i := range all {
		text, err := os.ReadFile(all[i].Source)
		all[i].Text, all[i].problem = text, errors.Join(all[i].problem, err)
	}
	return all
}
