// Package airgap imports image archives from directories into the container runtime, for machines without a registry.
//
// It imports an archive if the archive is new or changed, or if the runtime has lost one of its images. Other archives are left
// alone, as each import wears out flash memory. Before an import it reads the archive to its end, so one that is damaged or does not
// fit writes nothing. Such an archive is a problem with its name, and the others are still imported.
//
// The runtime keeps an image for as long as its archive is there. When the disk is full, the kubelet removes images that no pod
// uses; without a registry such an image would be gone.
package airgap

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/problem"
)

// digestLimit is the size, in bytes, up to which archives are compared by content, and not by time. The files of the root file
// system are small and all have the same time. Larger archives come from the owner.
const digestLimit = 8 << 20

// Store is the runtime's image store.
type Store interface {
	// Import adds the images of the archive r and returns their names.
	Import(ctx context.Context, r io.Reader) ([]string, error)
	// NameByDigest gives an image the further name REPOSITORY@DIGEST, and returns that.
	NameByDigest(ctx context.Context, name string) (string, error)
	// Pin says whether the runtime must keep the image of that name. It reports whether there is such an image.
	Pin(ctx context.Context, name string, keep bool) (bool, error)
	// Unpacked reports whether the runtime has unpacked the layer with that chain ID.
	Unpacked(ctx context.Context, chain digest.Digest) bool
}

// Importer imports the archives of directories.
type Importer struct {
	Images Store
	Disk   func() (Disk, error) // returns the file system of Images as it is now
	Dirs   []string             // a missing one counts as empty
	State  string               // file that remembers what was imported
	// Quiet leaves archives alone that changed so lately: somebody may still be copying them.
	Quiet time.Duration
	Log   *slog.Logger

	failures map[string]failure // by path
}

// record describes an imported archive.
type record struct {
	Mark   string   `json:"mark"` // changes when the archive does
	Images []string `json:"images"`
}

// Run imports the archives that need it, and returns a problem for each file whose images are missing. An archive that has failed is
// tried again when it has changed, when there is room for it, or with a backoff. Until then the images of its last version are kept.
func (m *Importer) Run(ctx context.Context) problem.List {
	known := m.load()
	next, failures := map[string]record{}, map[string]failure{}
	changed := false
	archives, problems := m.archives()
	for _, path := range archives {
		if r, ok := known[path]; ok {
			next[path] = r
		}
		failed := m.failures[path]
		if info, err := os.Stat(path); err != nil || time.Since(info.ModTime()).Abs() >= m.Quiet {
			var imported *record
			if imported, failed = m.update(ctx, path, known[path], failed); imported != nil {
				next[path], changed = *imported, true
			}
		}
		if failed.err != nil {
			failures[path], problems = failed, append(problems, failed.problem(path))
		}
	}
	m.failures = failures
	if changed || len(next) != len(known) {
		if err := errors.Join(m.release(ctx, known, next), m.save(next)); err != nil {
			m.Log.Error("imported images not recorded", "error", err)
		}
	}
	return problems
}

// release lets the runtime remove images of archives that are gone.
func (m *Importer) release(ctx context.Context, known, next map[string]record) error {
	kept := make(map[string]bool)
	for _, r := range next {
		for _, name := range r.Images {
			kept[name] = true
		}
	}
	var errs []error
	for _, r := range known {
		for _, name := range r.Images {
			if !kept[name] {
				_, err := m.Images.Pin(ctx, name, false)
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(errs...)
}

var suffixes = []string{".tar", ".tar.gz", ".tgz", ".tar.zst"}

// archives lists the archives, those of earlier directories first, and warns of the first other files. It passes over hidden ones,
// such as those of a running rsync.
func (m *Importer) archives() (all []string, others problem.List) {
	const maxOthers = 10
	for _, dir := range m.Dirs {
		entries, _ := os.ReadDir(dir) // a missing one has none
		for _, entry := range entries {
			path, name := filepath.Join(dir, entry.Name()), strings.ToLower(entry.Name())
			switch {
			case strings.HasPrefix(name, "."):
			case slices.ContainsFunc(suffixes, func(s string) bool { return strings.HasSuffix(name, s) }):
				all = append(all, path)
			case len(others) < maxOthers:
				others = append(others, problem.ImageArchiveIgnored.New(object(path), "it is not imported: its name ends in none of %s", strings.Join(suffixes, " ")))
			}
		}
	}
	return all, others
}

// update imports an archive if it needs that and its last failure no longer stands. It returns a new record, or the failure.
func (m *Importer) update(ctx context.Context, path string, known record, last failure) (*record, failure) {
	fail := func(mark string, err error) (*record, failure) {
		if ctx.Err() == nil && (mark != "" || last.err == nil) { // a file without a mark is looked at each time
			m.Log.Error("images not imported", "file", path, "error", err)
		}
		return nil, last.after(mark, err)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // a FIFO must not hold up the others
	if err != nil {
		return fail("", err)
	}
	defer f.Close()
	mark, err := markOf(f)
	if err != nil {
		return fail("", err)
	}
	if mark == known.Mark {
		if slices.ContainsFunc(known.Images, hasDigest) {
			if m.pin(ctx, known.Images) == nil {
				return nil, failure{}
			}
		} else if names, err := m.adopt(ctx, known.Images); err == nil { // an earlier release gave the images only their tags
			return &record{mark, names}, failure{}
		}
	}
	disk, err := m.Disk()
	if err != nil {
		return fail(mark, err)
	}
	if last.stands(mark, disk) {
		return nil, last
	}
	begin := time.Now()
	names, err := m.importFile(ctx, f, disk)
	if err != nil {
		return fail(mark, err)
	}
	m.Log.Info("images imported", "file", path, "images", names, "took", time.Since(begin).Round(time.Millisecond))
	return &record{mark, names}, failure{}
}

func (m *Importer) importFile(ctx context.Context, f io.ReadSeeker, disk Disk) ([]string, error) {
	room, err := need(ctx, m.Images, f, disk.Size.Bytes)
	if err != nil {
		return nil, err
	}
	if shortage := disk.shortage(room); shortage != "" {
		return nil, &tooLarge{room, shortage}
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	names, err := m.Images.Import(ctx, f)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, invalid("its images have no names; save them as NAME:TAG, not by ID")
	}
	return m.adopt(ctx, names)
}

func hasDigest(name string) bool { return strings.Contains(name, "@") }

// adopt names images by their digests too, and pins and returns all their names.
func (m *Importer) adopt(ctx context.Context, names []string) ([]string, error) {
	all := slices.Clone(names)
	for _, name := range names {
		alias, err := m.Images.NameByDigest(ctx, name)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(all, alias) {
			all = append(all, alias)
		}
	}
	return all, m.pin(ctx, all)
}

func (m *Importer) pin(ctx context.Context, names []string) error {
	for _, name := range names {
		there, err := m.Images.Pin(ctx, name, true)
		if err == nil && !there {
			err = fmt.Errorf("image %s is not there", name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// markOf returns a text that differs when the content of f does. It leaves f at its start.
func markOf(f *os.File) (string, error) {
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() {
		return "", invalid("it is not a regular file")
	}
	if info.Size() > digestLimit {
		return fmt.Sprintf("%d bytes of %s", info.Size(), info.ModTime().UTC().Format(time.RFC3339Nano)), nil
	}
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return "", err
	}
	_, err = f.Seek(0, io.SeekStart)
	return "sha256:" + hex.EncodeToString(h.Sum(nil)), err
}

// load returns what was imported; nothing when the file is missing or damaged, which costs a second import.
func (m *Importer) load() map[string]record {
	data, err := os.ReadFile(m.State)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var known map[string]record
	if err == nil {
		err = json.Unmarshal(data, &known)
	}
	if err != nil {
		m.Log.Warn("imported images forgotten", "file", m.State, "error", err)
		return nil
	}
	return known
}

func (m *Importer) save(next map[string]record) error {
	data, err := json.Marshal(next)
	if err != nil {
		return err
	}
	return atomicfile.Write(m.State, data, 0o600)
}
