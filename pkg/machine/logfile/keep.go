package logfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/layout"
)

// PreviousDir has the end of each log as it was at the last orderly shutdown. Copy reads it like Dir, the kernel's log included.
const PreviousDir = layout.StateDir + "/previous-logs"

// AboutFile in PreviousDir says which shutdown the logs are from. A power cut keeps no logs, so that may be an earlier one.
const AboutFile = "about.txt"

// keptBytes is how much of each log Keep keeps.
const keptBytes = 64 << 10

// Keep replaces the folder to by one with the end of each log in dir and of the kernel's log at device, and with about as its
// AboutFile. If it cannot read a log, it keeps the others and returns an error. The caller flushes the disk.
func Keep(ctx context.Context, to, dir, device, about string) error {
	next := to + ".new"
	if err := errors.Join(os.RemoveAll(next), os.Mkdir(next, 0o700)); err != nil {
		return fmt.Errorf("keep logs: %w", err)
	}
	if err := os.WriteFile(filepath.Join(next, AboutFile), []byte(about+"\n"), 0o600); err != nil {
		return fmt.Errorf("keep logs: %w", err)
	}
	all := Options{Lines: -1}
	errs := []error{keepEnd(next, Kernel, func(w io.Writer) error { return CopyKernel(ctx, w, device, all) })}
	entries, err := os.ReadDir(dir)
	errs = append(errs, err)
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), ".log"); ok {
			errs = append(errs, keepEnd(next, name, func(w io.Writer) error { return Copy(ctx, w, dir, name, all) }))
		}
	}
	if err := errors.Join(append(errs, os.RemoveAll(to), os.Rename(next, to))...); err != nil {
		return fmt.Errorf("keep logs: %w", err)
	}
	return nil
}

// keepEnd writes the last whole lines of a log into dir.
func keepEnd(dir, name string, copyLog func(io.Writer) error) error {
	var log bytes.Buffer
	if err := copyLog(&log); err != nil {
		return err
	}
	text := log.Bytes()
	if len(text) > keptBytes {
		_, text, _ = bytes.Cut(text[len(text)-keptBytes-1:], []byte("\n"))
	}
	return os.WriteFile(filepath.Join(dir, name+".log"), text, 0o600)
}
