package system

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/supervise"
	"github.com/cairn-os/cairn/pkg/linux/kmsg"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
)

// keepTimeout is how long init may take to write the ends of the logs to the data partition.
const keepTimeout = 15 * time.Second

// copyToFile makes logger write to init's own log file, too. The kernel's log has the same lines, but drivers may crowd them out.
func copyToFile(logger *log.Logger) error {
	if err := os.MkdirAll(logfile.Dir, 0o755); err != nil { // the phase "directories" restricts it
		return fmt.Errorf("init's log: %w", err)
	}
	console := logger.Writer()
	// Not logger itself, which is locked while the file fails.
	file, err := supervise.OpenLog(logfile.Dir, logfile.Init, log.New(console, logger.Prefix(), 0).Printf)
	if err != nil {
		return fmt.Errorf("init's log: %w", err)
	}
	logger.SetOutput(io.MultiWriter(file, console))
	return nil
}

// canKeepLogs reports whether the data partition is mounted and takes files.
func (m *machine) canKeepLogs() bool {
	if m.data.errors.failed.Load() {
		return false
	}
	_, err := os.Stat(filepath.Dir(logfile.PreviousDir))
	return err == nil
}

// keepLogs saves the end of each log for the next boot. ending says how this boot ends.
func (m *machine) keepLogs(ctx context.Context, ending string) error {
	running, _ := m.slot.status()
	about := fmt.Sprintf("Cairn %s, slot %s (%s): %s at %s, %v after power-on", m.release.Version, orNone(running.Name), running.State,
		ending, time.Now().UTC().Format(time.RFC3339), m.opt.Since().Round(time.Second))
	return logfile.Keep(ctx, logfile.PreviousDir, logfile.Dir, kmsg.Path, about)
}

// keepLogsOfFailedTrial saves the logs of a release on trial whose boot has failed: no shutdown follows. A confirmed release
// does not save them, because it may fail once a minute for ever.
func (m *machine) keepLogsOfFailedTrial(ctx context.Context) error {
	if m.slot.current() == nil || !m.canKeepLogs() {
		return nil
	}
	return m.keepLogs(ctx, "failed boot")
}
