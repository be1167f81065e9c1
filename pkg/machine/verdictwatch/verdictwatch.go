// Package verdictwatch keeps the condition MachineUnhealthy of the machine's Node equal to the machine's verdict, so that the
// cluster shows which machine needs a person, and why. The condition is absent until the machine has been unhealthy once.
//
// Each change is a write to the servers' flash and an Event. So a problem must last for two looks, and the time until a new
// text may replace the old one doubles from 20 seconds to five minutes. The end of a problem is reported at once.
package verdictwatch

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

const (
	// interval is the time from one look to the next.
	interval = 10 * time.Second
	// looksToReport is how many bad verdicts in a row make a problem.
	looksToReport = 2
	// looksToRepeat is the most looks from one report of a lasting problem to the next: five minutes.
	looksToRepeat = 30
)

// Watcher reports the verdict. All its exported fields are required.
type Watcher struct {
	// Verdict returns the present verdict, or false if there is none yet.
	Verdict func(context.Context) (status.Verdict, bool)
	// Mask removes secrets from a problem: everybody who may read Nodes reads it.
	Mask func(string) string
	Node ownnode.Client
	Log  *slog.Logger

	bad     int  // looks in a row with a bad verdict
	due     int  // the value of bad at which the next report is due, after looksToReport
	cleared bool // the Node is known to have no problem
	failing bool // reports fail, and the log says so
}

// Run looks until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		switch err := w.look(ctx); {
		case err == nil || ctx.Err() != nil:
			w.failing = false
		case !w.failing:
			w.failing = true
			w.Log.Warn("the cluster does not know this machine's health; trying again", "error", err)
		}
	}
}

// look makes the report that is due, if any. After an error the next look tries again.
func (w *Watcher) look(ctx context.Context) error {
	v, ok := w.Verdict(ctx)
	switch {
	case !ok:
		return nil
	case v.Healthy:
		return w.clear(ctx)
	}
	if w.bad++; w.bad < max(looksToReport, w.due) {
		return nil
	}
	w.cleared = false // a report that fails may have arrived
	message := w.Mask(strings.TrimSpace(v.Problem + ". " + v.Advice))
	if err := w.Node.Report(ctx, ownnode.Condition{Type: status.UnhealthyCondition, Holds: true, Reason: "ChecksFail", Message: message}); err != nil {
		return err
	}
	w.due = w.bad + min(w.bad, looksToRepeat)
	return nil
}

// clear takes back a problem, also one that an earlier boot has reported.
func (w *Watcher) clear(ctx context.Context) error {
	w.bad, w.due = 0, 0
	if w.cleared {
		return nil
	}
	err := w.Node.Clear(ctx, ownnode.Condition{Type: status.UnhealthyCondition, Reason: "MachineHealthy", Message: "all checks pass"})
	w.cleared = err == nil
	return err
}
