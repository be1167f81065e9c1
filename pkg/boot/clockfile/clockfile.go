// Package clockfile saves the time of day to disk, for boards whose clock has no battery.
//
// cairnd writes the time at most hourly and when it stops. At the next boot init sets the clock to at least that time.
// The file is replaced whole, so a power cut leaves the old time or the new one.
package clockfile

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Path is the file that holds the time.
const Path = layout.StateDir + "/clock"

// Read returns the time in the file at path. If there is none yet, the error wraps fs.ErrNotExist.
func Read(path string) (time.Time, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return time.Time{}, fmt.Errorf("read time stamp: %w", err)
	}
	t, err := time.Parse(time.RFC3339, strings.TrimSpace(string(data)))
	if err != nil {
		return time.Time{}, fmt.Errorf("read time stamp %s: %w", path, err)
	}
	return t, nil
}

// Write replaces the file at path with t, in whole seconds. The directory must exist.
func Write(path string, t time.Time) error {
	if err := atomicfile.Write(path, []byte(t.UTC().Format(time.RFC3339)+"\n"), 0o644); err != nil {
		return fmt.Errorf("keep time stamp: %w", err)
	}
	return nil
}

// Interval is how often Keep writes. Flash does not notice 24 small files a day, and certificates live much longer
// than an hour.
const Interval = time.Hour

// Keep writes the time to path every interval, when synced says that somebody corrected the clock, and when ctx ends.
// If the clock was set back, the file follows.
func Keep(ctx context.Context, path string, interval time.Duration, synced <-chan struct{}, log *slog.Logger) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for done := false; !done; {
		select {
		case <-ctx.Done():
			done = true
		case <-synced:
		case <-tick.C:
		}
		if err := Write(path, time.Now()); err != nil {
			log.Warn("the time was not saved for a boot without network", "error", err)
		}
	}
}
