// Package reset returns a machine to its factory state: the next boot removes everything on the data partition.
//
// To ask for a reset, write a Request to Marker and reboot. The boot calls Run as soon as the data partition is
// mounted, before anything reads it. Run removes the marker last, when everything else is gone from the disk. After a
// power cut the marker is therefore still there and the next boot continues, or the reset is complete.
//
// A reset removes files and discards their blocks, which not every disk can do. A machine that leaves its owner's hands is retired
// instead: see Disk.Wipe.
package reset

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/wipe"
)

// Marker is the file that asks for a reset.
const Marker = layout.StateDir + "/reset"

// ErrMarker says that the marker holds no valid Request. Nothing was removed.
var ErrMarker = errors.New("the request for a factory reset cannot be read")

// Request is the marker's content. An empty file removes everything.
type Request struct {
	// KeepConfig keeps the owner's configuration: config.yaml, config.d, that of a backup or CD, and the earlier generations.
	KeepConfig bool `json:"keepConfig"`
}

// Write asks for a reset at the next boot. root is "/" except in tests. When Write returns, the request is on the
// disk.
func (r Request) Write(root string) error {
	data, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("ask for a factory reset: %w", err)
	}
	if err := atomicfile.Write(filepath.Join(root, Marker), append(data, '\n'), 0o600); err != nil {
		return fmt.Errorf("ask for a factory reset: %w", err)
	}
	return nil
}

// Logf prints a line of progress.
type Logf func(format string, args ...any)

// Run does what the marker below root asks for, and nothing without a marker. If it fails, the marker stays, and the
// machine must not boot on with half of its data.
func Run(root string, logf Logf) (err error) { return run(root, logf, steps{}) }

// steps lets a test cut the power at each step.
type steps struct {
	before func(step string) error
}

func (s steps) do(step string, f func() error) error {
	if s.before != nil {
		if err := s.before(step); err != nil {
			return err
		}
	}
	return f()
}

func run(root string, logf Logf, s steps) error {
	marker := filepath.Join(root, Marker)
	data, err := os.ReadFile(marker)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("factory reset: %w", err)
	}
	var r Request
	if text := strings.TrimSpace(string(data)); text != "" {
		if err := json.Unmarshal(data, &r); err != nil {
			return fmt.Errorf("%w: %s: %w", ErrMarker, marker, err)
		}
	}
	keep := []string{"lost+found", "lib/cairn/reset", "lib/cairn/encryption"} // an encrypted machine has its keys and its seed there
	keep = append(keep, strings.TrimPrefix(sources.AccessFile, "/var/"), strings.TrimPrefix(sources.VolumeCopy, "/var/"))
	what := "everything on the data partition is removed"
	if r.KeepConfig {
		keep = append(keep, "lib/cairn/config.yaml", "lib/cairn/config.d", "lib/cairn/config")
		what += ", but the configuration"
	}
	logf("FACTORY RESET: %s", what)
	e := eraser{dir: filepath.Join(root, "var"), keep: keep, logf: logf, steps: s}
	if err := e.erase("."); err != nil {
		return fmt.Errorf("factory reset: %w", err)
	}
	// The rest must be gone from the disk before the marker is.
	if err := s.do("flush", func() error { return flush(e.dir) }); err != nil {
		return fmt.Errorf("factory reset: flush %s: %w", e.dir, err)
	}
	logf("factory reset: discarding the free blocks")
	if err := wipe.Trim(e.dir); err != nil {
		logf("factory reset: %v", err) // the machine works without it
	}
	if err := s.do("marker", func() error { return os.Remove(marker) }); err != nil {
		return fmt.Errorf("factory reset: %w", err)
	}
	if err := s.do("flush marker", func() error { return atomicfile.SyncDir(filepath.Dir(marker)) }); err != nil {
		return fmt.Errorf("factory reset: %w", err)
	}
	logf("factory reset: done")
	return nil
}

// eraser empties a directory except for the kept paths.
type eraser struct {
	dir  string
	keep []string // paths below dir, slash-separated
	logf Logf
	steps
}

// erase removes everything below the path at. If a file resists, it still removes the others: they may hold secrets.
func (e eraser) erase(at string) error {
	entries, err := os.ReadDir(filepath.Join(e.dir, at))
	if err != nil {
		return err
	}
	var errs []error
	for _, entry := range entries {
		below := path.Join(at, entry.Name())
		switch {
		case slices.Contains(e.keep, below):
			continue
		case entry.IsDir() && slices.ContainsFunc(e.keep, func(k string) bool { return strings.HasPrefix(k, below+"/") }):
			errs = append(errs, e.erase(below))
			continue
		}
		full := filepath.Join(e.dir, below)
		if entry.IsDir() {
			e.logf("factory reset: removing %s", full)
		}
		err := e.do(below, func() error { return os.RemoveAll(full) })
		if errors.Is(err, unix.EBUSY) {
			// Something is mounted there, as it may be in a container. It is empty now.
			e.logf("factory reset: %v; its content is removed", err)
			continue
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// flush writes the file system of dir to the disk.
func flush(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
}
