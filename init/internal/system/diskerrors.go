package system

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
)

const (
	// repairsFile lists the starts that repaired the data partition after an error.
	repairsFile = layout.StateDir + "/disk-repairs.json"
	// After mostRepairs within repairsWindow, an error no longer restarts the machine: the disk is worn out.
	mostRepairs   = 3
	repairsWindow = 24 * time.Hour
	errorInterval = 30 * time.Second
)

// diskErrors restarts the machine after an error of the data partition's file system. The kernel then refuses to write to it and mostly
// to read from it, until the next start, which checks and repairs the file system.
//
// So nobody can count the restarts when the error happens. The start that repairs the file system writes down the time. If even that
// is impossible, an error does not restart the machine again.
type diskErrors struct {
	log      *log.Logger
	repaired bool        // this start repaired an error
	repairs  []time.Time // the content of repairsFile
	broken   bool        // the disk could not be written after the repair
	failed   atomic.Bool // since this start

	mu   sync.Mutex
	text string // for people; "" as long as there was no error
}

// note reads the repairs from the file at path. If this start repaired an error, it adds now.
func (e *diskErrors) note(path string, now time.Time) error {
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &e.repairs)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if !e.repaired {
		return err
	}
	e.repairs = append(e.recent(now), now)
	if data, err = json.Marshal(e.repairs); err == nil {
		err = atomicfile.Write(path, data, 0o600)
	}
	e.broken = err != nil
	e.say(fmt.Sprintf("the data disk had an error, and this start repaired it; repairs within a day: %d. If this goes on, replace the disk", len(e.repairs)))
	return err
}

// recent returns the repairs of the last day.
func (e *diskErrors) recent(now time.Time) []time.Time {
	return slices.DeleteFunc(slices.Clone(e.repairs), func(t time.Time) bool { return now.Sub(t) >= repairsWindow })
}

// watch calls restart after an error, unless there were too many. count returns the number of errors since the start.
func (e *diskErrors) watch(ctx context.Context, count func() (int, error), restart func()) {
	tick := time.NewTicker(errorInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if n, err := count(); err != nil || n == 0 {
			continue
		}
		e.failed.Store(true)
		if !e.broken && len(e.recent(time.Now())) < mostRepairs {
			e.say("the data disk has an error and cannot be used: the machine restarts to repair it")
			restart()
			return
		}
		e.say("the data disk has an error again and cannot be used. REPLACE THE DISK: restarts have not helped")
	}
}

// say prints the text on the console, once, and keeps it for the status.
func (e *diskErrors) say(text string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.text != text {
		e.text = text
		e.log.Print(text)
	}
}

func (e *diskErrors) status() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.text
}

// errorCount returns how many errors the kernel has found in the mounted ext4 file system on d.
func errorCount(d blockdev.Device) (int, error) {
	data, err := os.ReadFile(filepath.Join("/sys/fs/ext4", d.Name, "errors_count"))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(data)))
}
