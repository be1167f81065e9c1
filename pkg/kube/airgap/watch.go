package airgap

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/fsnotify/fsnotify"
)

// Follow calls run after each interval until ctx ends, and sooner once a change in Dirs has been followed by Quiet.
func (m *Importer) Follow(ctx context.Context, interval time.Duration, run func()) {
	var events <-chan fsnotify.Event
	var overflows <-chan error
	watch := func() {}
	if w, err := fsnotify.NewWatcher(); err != nil { // pods may have used up the kernel's instances
		m.Log.Warn("new archives of images wait for the next look", "error", err)
	} else {
		defer w.Close()
		events, overflows = w.Events, w.Errors
		watch = func() {
			for _, dir := range m.Dirs {
				_, _ = w.Add(filepath.Dir(dir)), w.Add(dir) // one that is missing shows in its parent when it comes
			}
		}
	}
	watch()
	quiet := time.NewTimer(m.Quiet)     // for what has come before the watch
	regular := time.NewTicker(interval) // one long copy must not hold up the others
	defer regular.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-overflows:
		case e := <-events:
			if slices.Contains(m.Dirs, e.Name) {
				watch()
			} else if !slices.Contains(m.Dirs, filepath.Dir(e.Name)) {
				continue
			}
			quiet.Reset(m.Quiet)
		case <-quiet.C:
			run()
		case <-regular.C:
			watch()
			run()
		}
	}
}
