// Package support writes a support bundle: one .tar.gz with what somebody far away needs to find out what is wrong with a machine.
//
// A bundle is wanted when things are broken. So all collectors run at the same time, and one that fails or hangs leaves a note
// and stops nothing. Every byte passes Bundle.Mask before it enters the archive.
package support

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

// SummaryFile lists each collector with its result.
const SummaryFile = "summary.txt"

// maxCollected is how many bytes one collector may write. They are held in memory.
const maxCollected = 16 << 20

// Collector gathers one part of a bundle.
type Collector struct {
	Name string // of its file or folder in the bundle
	// Collect writes files. What it has written counts also if it fails. It need not return when ctx ends.
	Collect func(ctx context.Context, files *Files) error
}

// Bundle says what to write. All fields are required.
type Bundle struct {
	Dir        string // the archive's only folder at the top
	Collectors []Collector
	Mask       func(string) string // removes secrets
	Timeout    time.Duration       // of each collector
	Progress   func(line string)   // is told each result, as SummaryFile has it
}

// result is what one collector has left.
type result struct {
	name  string
	files map[string]string
	err   error
}

// Write runs the collectors and writes the archive to w. It returns the number of collectors that failed. It returns an error only if
// it cannot write, or if ctx ends.
func (b Bundle) Write(ctx context.Context, w io.Writer) (failed int, err error) {
	results := make(chan result, len(b.Collectors))
	for _, c := range b.Collectors {
		go func() { results <- b.run(ctx, c) }()
	}
	zipped := gzip.NewWriter(w)
	archive := tar.NewWriter(zipped)
	var summary []string
	for range b.Collectors {
		r := <-results
		if ctx.Err() != nil {
			return failed, ctx.Err()
		}
		outcome := "ok"
		if r.err != nil {
			failed++
			outcome = "INCOMPLETE: " + strings.ReplaceAll(b.Mask(r.err.Error()), "\n", "; ")
		}
		line := r.name + ": " + outcome
		b.Progress(line)
		summary = append(summary, line+"\n")
		if err := b.add(archive, r.files); err != nil {
			return failed, err
		}
	}
	slices.Sort(summary)
	if err := b.add(archive, map[string]string{SummaryFile: strings.Join(summary, "")}); err != nil {
		return failed, err
	}
	return failed, errors.Join(archive.Close(), zipped.Close())
}

// run returns when the collector has ended, or when its time is over. One that hangs in the kernel is left behind.
func (b Bundle) run(ctx context.Context, c Collector) result {
	ctx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()
	files := &Files{texts: map[string]*bytes.Buffer{}}
	ended := make(chan error, 1)
	go func() {
		defer func() {
			if v := recover(); v != nil {
				ended <- fmt.Errorf("panic: %v", v)
			}
		}()
		ended <- c.Collect(ctx, files)
	}()
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("no answer within %v", b.Timeout)
	}
	return result{c.Name, files.snapshot(err == nil), err}
}

func (b Bundle) add(archive *tar.Writer, files map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		text := b.Mask(files[name])
		err := archive.WriteHeader(&tar.Header{Name: path.Join(b.Dir, name), Mode: 0o644, Size: int64(len(text)), ModTime: time.Now().Truncate(time.Second)})
		if err == nil {
			_, err = io.WriteString(archive, text)
		}
		if err != nil {
			return fmt.Errorf("write the bundle: %w", err)
		}
	}
	return nil
}

// Files holds what one collector has written. Its methods are safe for concurrent use.
type Files struct {
	mu    sync.Mutex // guards all below
	texts map[string]*bytes.Buffer
	size  int
}

// Create adds a file to the bundle and returns its writer. The name may have folders.
func (f *Files) Create(name string) io.Writer {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.texts[name] = new(bytes.Buffer)
	return file{f, f.texts[name]}
}

// snapshot returns what is written so far. Unless that is complete, it leaves out empty files, and unfinished lines: Mask would not
// recognize half a secret.
func (f *Files) snapshot(complete bool) map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := map[string]string{}
	for name, buffer := range f.texts {
		text := buffer.String()
		if !complete {
			text = text[:strings.LastIndexByte(text, '\n')+1]
		}
		if complete || text != "" {
			all[name] = text
		}
	}
	return all
}

type file struct {
	of   *Files
	text *bytes.Buffer
}

func (f file) Write(p []byte) (int, error) {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	if f.of.size += len(p); f.of.size > maxCollected {
		return 0, fmt.Errorf("more than %d MiB; the rest is left out", maxCollected>>20)
	}
	return f.text.Write(p)
}
