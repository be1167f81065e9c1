// Package healthwatch watches the health of a machine whose release is confirmed. It makes the same checks as the judge of a
// trial, but never changes the slot: it raises an alarm, and restarts the machine at most once, as health.Watch decides.
// A failing check is a part of the verdict, which package verdictwatch reports to the cluster.
package healthwatch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/upgrade/health"
)

// interval is the time from one look to the next.
const interval = time.Minute

// Duty says what may be done now.
type Duty string

// The duties.
const (
	Off   Duty = "off"   // a release is on trial, or the machine restarts: others look
	Watch Duty = "watch" // look, and do not restart: an upgrade is under way, or an operator works on the machine
	Full  Duty = "full"
)

// Machine is the machine that is watched.
type Machine interface {
	// Look looks at everything once.
	Look(ctx context.Context) []health.Check
	Duty(ctx context.Context) Duty
	// Uptime is the time since power-on.
	Uptime() time.Duration
	// Announce prints a line on the console.
	Announce(ctx context.Context, line string)
	// Restart restarts the machine in order, and returns when that has begun.
	Restart(ctx context.Context, why string) error
}

// Options are what a Watcher works with.
type Options struct {
	Path    string // of the file that outlives the restart
	Policy  health.Policy
	Machine Machine
	Log     *slog.Logger
}

// kept is the file's content.
type kept struct {
	health.Watch
	Why string `json:"why,omitempty"` // of the restart
}

// Watcher looks. Status may be called at any time.
type Watcher struct {
	o    Options
	seen bool // there was a look before

	mu     sync.Mutex // guards all below
	now    kept
	health *status.Health
}

// New reads what an earlier run left. A file that cannot be read counts as a restart that was done: it must not be done
// over and over.
func New(o Options) (*Watcher, error) {
	w := &Watcher{o: o}
	data, err := os.ReadFile(o.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return w, nil
	case err != nil:
		return nil, fmt.Errorf("watch over health: %w", err)
	}
	if err := json.Unmarshal(data, &w.now); err != nil {
		o.Log.Warn("what was done for this machine's health is not known", "file", o.Path, "error", err)
		w.now = kept{Watch: health.Watch{Rebooted: true}}
	}
	return w, nil
}

// Status is what was seen last; nil before the first look, and while others look.
func (w *Watcher) Status() *status.Health {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.health
}

// Run looks until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	if w.now.Rebooted && w.now.Why != "" {
		w.o.Log.Info("this machine was restarted for its health", "why", w.now.Why)
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		if err := w.step(ctx); err != nil && ctx.Err() == nil {
			w.o.Log.Error("watch over health", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// step looks once, and does what follows from it.
func (w *Watcher) step(ctx context.Context) error {
	duty := w.o.Machine.Duty(ctx)
	if duty == Off {
		w.keep(w.now, nil)
		w.seen = false
		return nil
	}
	checks := w.o.Machine.Look(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	sight, text := health.See(checks), health.Failing(checks)
	sight.Busy = duty != Full
	next, action := w.now.Watch.Next(w.o.Policy, sight, w.o.Machine.Uptime())
	now := kept{Watch: next, Why: w.now.Why}
	if action == health.Reboot {
		now.Why = text
	}
	if !now.Rebooted {
		now.Why = ""
	}
	if now.Rebooted != w.now.Rebooted {
		if err := w.write(now); err != nil { // then it does not restart, and tries again at the next look
			return err
		}
	}
	h := &status.Health{Healthy: sight.Healthy, Alarmed: now.Alarmed(), Restarted: now.Rebooted, Text: text}
	for _, c := range checks {
		if !c.OK {
			h.Failing = append(h.Failing, status.FailedCheck{Name: c.Name, Text: c.Text})
		}
	}
	if !w.seen && !sight.Healthy { // the store must be seen to move, which takes two looks
		h = nil
	}
	w.seen = true
	w.keep(now, h)
	return w.act(ctx, action, text)
}

func (w *Watcher) keep(now kept, h *status.Health) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.now, w.health = now, h
}

func (w *Watcher) write(now kept) error {
	data, err := json.Marshal(now)
	if err == nil {
		err = atomicfile.Write(w.o.Path, append(data, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("keep that the machine is restarted for its health: %w", err)
	}
	return nil
}

func (w *Watcher) act(ctx context.Context, action health.Action, text string) error {
	switch action {
	case health.Alarm:
		w.o.Machine.Announce(ctx, "ALARM: this machine is not healthy: "+text)
	case health.AllClear:
		w.o.Machine.Announce(ctx, "this machine is healthy again")
	case health.Reboot:
		w.o.Machine.Announce(ctx, "this machine is still not healthy and restarts once: "+text)
		return w.o.Machine.Restart(ctx, "not healthy: "+text)
	}
	return nil
}
