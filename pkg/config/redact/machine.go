package redact

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

// diskTimeout is how long a Redactor waits for the config files. People read logs when the disk hangs, too.
const diskTimeout = 5 * time.Second

// Redactor masks the secrets of one machine. It knows the configuration in use, the config files even if they are wrong, and
// the earlier generations, which older logs may quote. It reads them at its first use, and again when the configuration
// changes. Its methods are safe for concurrent use.
type Redactor struct {
	Root string // "/" on a machine
	// Warn is told why some secrets are unknown. It may be nil.
	Warn func(error)

	mu      sync.Mutex // guards all below
	known   secrets    // nil before the first use
	changed time.Time  // of the effective configuration when it was read
}

// String returns text with Mask in the place of each secret.
func (r *Redactor) String(text string) string {
	if text == "" {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.refresh(); err != nil && r.Warn != nil {
		r.Warn(fmt.Errorf("secrets that the configuration in use does not have may stay visible: %w", err))
	}
	return maskPatterns(r.known.mask(text))
}

// refresh learns the secrets, unless it knows the present ones. It forgets none. r.mu is held.
func (r *Redactor) refresh() error {
	effective := filepath.Join(r.Root, sources.Effective)
	var changed time.Time
	if info, err := os.Stat(effective); err == nil {
		changed = info.ModTime()
	}
	if r.known == nil {
		r.known = secrets{}
	} else if changed.Equal(r.changed) {
		return nil
	}
	r.changed = changed
	if s, err := config.ReadSource(effective); err == nil { // in memory; missing early in a boot
		r.known.add(valuesOf(config.Salvage([]config.Source{s})))
	}
	type result struct {
		values []string
		err    error
	}
	read := make(chan result, 1)
	go func() {
		values, err := valuesOnDisk(r.Root)
		read <- result{values, err}
	}()
	select {
	case found := <-read:
		r.known.add(found.values)
		return found.err
	case <-time.After(diskTimeout):
		return fmt.Errorf("the config files were not read within %v", diskTimeout)
	}
}

// valuesOnDisk returns the secrets of all config files and generations. Beside an error it returns those that it could read.
func valuesOnDisk(root string) ([]string, error) {
	line, _ := cmdline.Read(filepath.Join(root, cmdline.Path)) // empty if it cannot be read
	all, _, findErr := sources.Find(root, line)
	// After a rollback the logs are those of a newer release, so its generations count, too.
	kept, listErr := generation.Store{Dir: filepath.Join(root, generation.Dir), Schema: math.MaxInt}.List()
	for _, g := range kept {
		for _, s := range g.Sources {
			if !slices.ContainsFunc(all, func(have config.Source) bool { return reflect.DeepEqual(have, s) }) {
				all = append(all, s)
			}
		}
	}
	var values []string
	for _, s := range all { // each by itself: a merge would drop the secrets that a later source replaces
		values = append(values, valuesOf(config.Salvage([]config.Source{s}))...)
	}
	registries, _ := config.Registries{}.WithFile(filepath.Join(root, config.K3sRegistries)) // nobody uses a wrong file
	values = append(values, valuesOf(&config.Config{Cairn: config.Cairn{Registries: registries}})...)
	return values, errors.Join(findErr, listErr)
}

// Writer returns a writer that passes whole lines on to out, without secrets. Close passes on an unfinished last line.
func (r *Redactor) Writer(out io.Writer) io.WriteCloser { return &writer{mask: r.String, out: out} }

type writer struct {
	mask    func(lines string) string
	out     io.Writer
	pending []byte // the start of a line, which may end inside of a secret
}

func (w *writer) Write(p []byte) (int, error) {
	w.pending = append(w.pending, p...)
	if err := w.pass(bytes.LastIndexByte(w.pending, '\n') + 1); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (w *writer) Close() error { return w.pass(len(w.pending)) }

// pass writes the first n pending bytes.
func (w *writer) pass(n int) error {
	if n == 0 {
		return nil
	}
	text := w.mask(string(w.pending[:n]))
	w.pending = slices.Delete(w.pending, 0, n)
	_, err := io.WriteString(w.out, text)
	return err
}
