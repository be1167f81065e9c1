package deploy

import (
	"context"
	"crypto/sha256"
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
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// lookInterval is how often the directory is listed. A file counts when two looks find it the same: half a copy would delete the
	// objects of its other half.
	lookInterval = 3 * time.Second
	// After a failure the files are applied again, first soon and then less often.
	firstRetry, lastRetry = 5 * time.Second, 2 * time.Minute
	// maxName leaves room for a hash in the 253 characters of an object's name.
	maxName = 200
	// maxEntries bounds each look at the directory, whose links may lead anywhere.
	maxEntries = 10_000
)

// file is a manifest's file. Its value changes when the file does.
type file struct {
	addon          string
	size, modified int64
}

// Follow applies the files in dir and below it until ctx ends: all at first, then those that change. As in k3s, NAME.skip hides the
// file NAME, and deleting a file deletes no object. node is the name of this server. What the cluster refuses is tried again with a
// backoff. A file that cannot be parsed is not parsed again until it changes.
func (a *Applier) Follow(ctx context.Context, node, dir string, log *slog.Logger) {
	settled, before, done := map[string]outcome{}, list(dir).files, false
	var again time.Time
	for pause := firstRetry; ctx.Err() == nil; _ = retry.Pause(ctx, lookInterval) {
		now := list(dir).files
		if !maps.Equal(now, before) {
			before, again, pause, done = now, time.Time{}, firstRetry, false
			continue
		}
		if done || time.Now().Before(again) {
			continue
		}
		maps.DeleteFunc(settled, func(path string, o outcome) bool { return now[path] != o.file })
		more, err := a.sync(ctx, pending(node, now, settled))
		for _, m := range more {
			settled[m.Source] = outcome{now[m.Source], m.problem}
		}
		err = errors.Join(err, a.retire(ctx, node, now))
		if done = err == nil; !done {
			log.Warn("manifests not applied", "error", err, "retry", pause)
			again, pause = time.Now().Add(pause), min(2*pause, lastRetry)
		}
	}
}

// outcome is what became of one version of a file.
type outcome struct {
	file
	problem error // nil if it is applied
}

// Ignored returns a problem for each of the first files in dir that Follow does not apply, and that nobody has hidden from it.
func Ignored(dir string) problem.List { return list(dir).ignored }

// listing is the content of a manifests directory.
type listing struct {
	dir     string
	files   map[string]file // by path
	taken   names
	ignored problem.List
	entries int
}

func list(dir string) *listing {
	l := &listing{dir: dir, files: map[string]file{}, taken: names{}}
	if info, err := os.Stat(dir); err == nil {
		l.walk(dir, []fs.FileInfo{info})
	}
	if l.entries > maxEntries {
		l.ignored = append(l.ignored, problem.TooManyManifests.New("directory "+dir, "it has more than %d files and directories", maxEntries))
	}
	return l
}

// walk adds the files below dir, the last of parents, in the order of their names. It follows links, except those that lead back to one
// of the parents.
func (l *listing) walk(dir string, parents []fs.FileInfo) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		l.ignore(problem.ManifestIgnored, dir, summarize(err))
	}
	for _, entry := range entries {
		if l.entries++; l.entries > maxEntries {
			return
		}
		path := filepath.Join(dir, entry.Name())
		if _, err := os.Stat(path + ".skip"); err == nil || strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		switch info, err := os.Stat(path); {
		case err != nil:
			l.ignore(problem.ManifestIgnored, path, summarize(err))
		case !info.IsDir():
			l.add(path, info)
		case !slices.ContainsFunc(parents, func(p fs.FileInfo) bool { return os.SameFile(p, info) }):
			l.walk(path, append(parents, info))
		}
	}
}

func isManifest(name string) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(name))
}

func (l *listing) add(path string, info fs.FileInfo) {
	switch name := strings.ToLower(filepath.Base(path)); {
	case slices.Contains([]string{".skip", ".md"}, filepath.Ext(name)):
	case !isManifest(name) && isManifest(strings.TrimSuffix(name, ".txt")):
		l.ignore(problem.ManifestMisnamed, path, "its name ends in .txt")
	case !isManifest(name):
		l.ignore(problem.ManifestIgnored, path, "its name does not end in .yaml, .yml or .json")
	case !info.Mode().IsRegular():
		l.ignore(problem.ManifestIgnored, path, "it is not a regular file")
	case info.Size() == 0: // An empty file is what a power cut leaves of a copy. It must not delete objects.
		l.ignore(problem.ManifestIgnored, path, "it is empty")
	default:
		l.files[path] = file{l.taken.take(strings.TrimPrefix(path, l.dir)), info.Size(), info.ModTime().UnixNano()}
	}
}

// ignore names the first files of each code.
func (l *listing) ignore(code problem.Code, path, why string) {
	const most = 10
	if others := slices.DeleteFunc(l.ignored.Codes(), func(c problem.Code) bool { return c != code }); len(others) < most {
		l.ignored = append(l.ignored, code.New("file "+path, "not applied: %s", why))
	}
}

// names are those of Addons.
type names map[string]bool

// take returns a free name for the Addon of a file.
func (taken names) take(relative string) string {
	addon := addonName(relative)
	if taken[addon] || len(addon) > maxName {
		addon = fmt.Sprintf("%.*s-%.4x", maxName, addon, sha256.Sum256([]byte(relative)))
	}
	taken[addon] = true
	return addon
}

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

// addonName returns the name for the Addon of a file: web/Deployment.yaml gets web-deployment.
func addonName(relative string) string {
	stem := strings.ToLower(strings.TrimSuffix(relative, filepath.Ext(relative)))
	name := strings.Trim(notInNames.ReplaceAllString(stem, "-"), "-")
	if name == "" || strings.HasPrefix(name, builtInPrefix) {
		return strings.TrimSuffix("file-"+name, "-")
	}
	return name
}

// pending returns the manifests of the files that are not applied yet, sorted by path. Those that cannot be parsed have their problem:
// their Addons must show it, and objects may have moved to them.
func pending(node string, files map[string]file, settled map[string]outcome) []Manifest {
	var all []Manifest
	for _, path := range slices.Sorted(maps.Keys(files)) {
		if o, known := settled[path]; !known || o.problem != nil {
			all = append(all, Manifest{Name: files[path].addon, Source: path, node: node, problem: o.problem})
		}
	}
	return all
}

// retire ends the errors and warnings of the files that this server has no more. Their objects stay.
func (a *Applier) retire(ctx context.Context, node string, files map[string]file) error {
	all, err := listAddons(ctx, a.addons)
	c := a.objects()
	for _, addon := range all {
		if addon.Status.Node == node && files[addon.Spec.Source].addon != addon.name {
			err = errors.Join(err, a.retireAddon(ctx, c, addon))
		}
	}
	return err
}

func (a *Applier) retireAddon(ctx context.Context, c *objects, addon storedAddon) error {
	next := addon.state
	next.Status = status{State: stateRemoved, Kept: addon.Status.Kept}
	for _, r := range addon.Status.Objects {
		o, err := c.owned(ctx, r, addon.name)
		if err != nil {
			return err
		}
		if o != nil {
			next.Status.Objects = append(next.Status.Objects, r)
		}
	}
	_, err := a.write(ctx, addon.name, addon.resourceVersion, next)
	return err
}
