// Package verdictwatch keeps the condition MachineUnhealthy of the machine's Node equal to the machine's verdict, so that the
// cluster shows which machine needs a person, and why. The condition is absent until the machine has been unhealthy once.
// The annotation status.ProblemsAnnotation has all errors, also those of the volumes, so that any server shows them with their remedies.
//
// Each change is a write to the servers' flash and an Event. So a problem must last for two looks, and the time until a new
// text may replace the old one doubles from 20 seconds to five minutes. The end of a problem is reported at once.
package verdictwatch

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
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

// Watcher reports the verdict. All its exported fields but NoFleet are required.
type Watcher struct {
	// Problems returns the present problems, or false if they are not known yet. Everybody who may read Nodes reads them.
	Problems func(context.Context) (problem.List, bool)
	Node     ownnode.Client
	// NoFleet removes the status.ReportAnnotation, which nobody keeps up to date after cairn.fleet was removed.
	NoFleet bool
	Log     *slog.Logger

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
	all, ok := w.Problems(ctx)
	errors := all.Of(problem.Error).Where(func(p problem.Problem) bool { return p.Code != problem.VolumeNodeGone }) // servers see that one
	switch {
	case !ok:
		return nil
	case len(errors) == 0:
		return w.clear(ctx)
	}
	if w.bad++; w.bad < max(looksToReport, w.due) {
		return nil
	}
	w.cleared = false // a report that fails may have arrived
	if err := w.report(ctx, errors); err != nil {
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
	err := w.report(ctx, nil)
	w.cleared = err == nil
	return err
}

// report writes errors into the Node. A volume that fails does not make its machine unhealthy.
func (w *Watcher) report(ctx context.Context, errors problem.List) error {
	var list []byte
	if len(errors) > 0 {
		list, _ = json.Marshal(errors[:min(len(errors), status.MaxReported)]) // it has only texts and times
	}
	texts := map[string]string{status.ProblemsAnnotation: string(list)}
	if w.NoFleet {
		texts[status.ReportAnnotation] = ""
	}
	if err := w.Node.Annotate(ctx, texts); err != nil {
		return err
	}
	own := errors.Where(func(p problem.Problem) bool { return p.Code.Layer() < problem.Cluster })
	if len(own) == 0 {
		return w.Node.Clear(ctx, ownnode.Condition{Type: status.UnhealthyCondition, Reason: "MachineHealthy", Message: "all checks pass"})
	}
	return w.Node.Report(ctx, ownnode.Condition{Type: status.UnhealthyCondition, Holds: true, Reason: string(own[0].Code), Message: own[0].String()})
}
