package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/upgrade/health"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

const (
	// reserve is how long before init's deadline the verdict falls, so that the daemon gives it, with evidence.
	reserve = 20 * time.Second
	// leastDrain is what must be left of a trial's time for a drain.
	leastDrain = time.Minute
)

// trial does what follows a restart: it closes what earlier boots left, and does the last two steps of an upgrade: judge and
// confirm.
type trial struct {
	m *Manager
	// deciding is held while a trial ends: the verdict and an operator's word can come at the same moment.
	deciding sync.Mutex

	settled  bool             // what earlier boots left is known; guarded by Manager.mu
	progress *health.Progress // nil unless the running release is judged; guarded by Manager.mu
}

// running reports whether the running release is judged now.
func (t *trial) running() bool {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	return t.progress != nil
}

// settle returns when the running slot is confirmed, when ctx ends, or when it has asked for the restart that follows a
// rollback. It comes before all other jobs.
func (t *trial) settle(ctx context.Context) error {
	done, err := t.m.claim(job{what: "looking at what earlier boots left"})
	if err != nil {
		return err
	}
	defer done()
	if err := t.begin(ctx); err != nil {
		return err
	}
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	t.settled = true
	return nil
}

func (t *trial) begin(ctx context.Context) error {
	o := t.m.o
	slots, err := o.Selector.Repair(o.Running.Slot)
	if err != nil {
		return fmt.Errorf("slot state: %w", err)
	}
	if o.Running.Stray && slots.Confirmed != o.Running.Slot {
		o.Host.Announce(ctx, fmt.Sprintf("slot %s is damaged, and slot %s runs in its place: the next upgrade writes it anew", slots.Confirmed, o.Running.Slot))
	}
	t.clearReport(slots)
	st, open, err := o.History.State()
	if err != nil {
		return err
	}
	var a history.Attempt
	if open {
		if a, open, err = o.History.Attempt(st.Attempt); err != nil {
			return err
		}
	}
	if !open {
		return t.settleUnknown(ctx, slots)
	}
	do, end := afterRestart(a, st, t.signs(ctx, slots, a))
	o.Log.Info("what the last upgrade left", "attempt", a.ID, "slots", slots.String(), "action", string(do), "reason", string(end.Reason))
	switch do {
	case doJudge:
		return t.judge(ctx, a, slots)
	case doGoBack:
		return t.goBack(ctx, "that was decided before the power was cut", false)
	case doNothing:
		if slots.Trial == o.Running.Slot.Other() { // the power was cut while the slot was disarmed, or init has armed it
			_, err := o.Selector.RollBack()
			return err
		}
	case doClose, doRollBack:
		return t.close(ctx, a, end, slots, do == doRollBack)
	}
	return nil
}

// close keeps how a trial of an earlier boot ended.
func (t *trial) close(ctx context.Context, a history.Attempt, end history.End, slots slot.State, rollBack bool) error {
	o := t.m.o
	// An older release that runs because the confirmed one is damaged may still need what Confirmed removes.
	if end.Verdict == history.Confirmed && slots.Confirmed == o.Running.Slot {
		if err := o.Host.Confirmed(ctx); err != nil {
			o.Log.Error("upgrades", "error", err)
		}
	}
	if err := t.m.close(a.ID, end); err != nil {
		return err
	}
	if rollBack {
		if _, err := o.Selector.RollBack(); err != nil {
			return err
		}
	}
	if end.Verdict == history.RolledBack {
		o.Host.Announce(ctx, fmt.Sprintf("version %s was rolled back: %s; version %s is running", a.To.Version, end.Reason, o.Running.Version))
	}
	return nil
}

// clearReport takes back what an earlier start of the running, confirmed slot said of its root: init tries the other slot when
// it says so twice in a row.
func (t *trial) clearReport(slots slot.State) {
	o := t.m.o
	r, err := o.Selector.Report()
	reported := err == nil && r.Slot == o.Running.Slot && r.Phase != ""
	if !reported || slots.Trial != slot.None {
		return
	}
	o.Log.Warn("an earlier start of this slot failed", "phase", r.Phase, "error", r.Error)
	r.Stage, r.Phase, r.Error = slot.StageServices, "", ""
	if err := o.Selector.WriteReport(r); err != nil {
		o.Log.Warn("report not taken back", "error", err)
	}
}

// settleUnknown is for a machine without an open attempt: none was begun, it is closed, or its record is lost.
func (t *trial) settleUnknown(ctx context.Context, slots slot.State) error {
	o := t.m.o
	switch {
	case slots.Trial == slot.None:
		return nil
	case slots.Trial != o.Running.Slot:
		_, err := o.Selector.RollBack() // the attempt was closed, and the power was cut before this
		return err
	}
	all, err := o.History.Attempts()
	if err != nil {
		return err
	}
	// If the slot was armed since, it is another trial: init arms the other slot when the root of the confirmed one is damaged.
	thisTrial := len(all) > 0 && all[0].Sequence == slots.Seq
	if thisTrial && (all[0].Verdict == history.RolledBack || all[0].Verdict == history.Abandoned) {
		return t.goBack(ctx, "that was decided before the power was cut", false)
	}
	a, err := o.History.Begin(history.Attempt{To: o.Running.Info, Slot: slots.Trial, Started: time.Now()})
	if err != nil {
		return err
	}
	return t.judge(ctx, a, slots)
}

// signs gathers what afterRestart decides by.
func (t *trial) signs(ctx context.Context, slots slot.State, a history.Attempt) signs {
	o := t.m.o
	s := signs{
		running: o.Running.Slot, boot: o.Running.Boot, slots: slots, tries: o.Tries,
		panic: o.Host.KernelPanic(a.Armed), watchdog: o.Host.WatchdogReset(ctx),
	}
	report, err := o.Selector.Report()
	switch {
	case err == nil:
		s.report = &report
	case !errors.Is(err, slot.ErrNoReport):
		o.Log.Warn("report of the trial not read", "error", err)
	}
	all, err := o.History.Attempts()
	if err != nil {
		o.Log.Warn("earlier attempts not read", "error", err)
	}
	s.again = slices.ContainsFunc(all, func(other history.Attempt) bool {
		return other.ID != a.ID && other.To.Version == a.To.Version && other.Reason == history.Interrupted
	})
	return s
}

// judge does the step judge, and confirms the running release or goes back.
func (t *trial) judge(ctx context.Context, a history.Attempt, slots slot.State) error {
	o := t.m.o
	version := o.Running.Version
	a.Boots = max(a.Boots, o.Tries-slots.Tries)
	if err := o.History.Save(a); err != nil {
		o.Log.Warn("attempt not kept", "error", err) // a full disk does not make a release unhealthy
	}
	t.m.mu.Lock()
	t.m.job.what, t.progress = "version "+version+" is on trial", &health.Progress{}
	t.m.signal()
	t.m.mu.Unlock()
	o.Host.Announce(ctx, fmt.Sprintf("version %s is on trial, %d more tries", version, slots.Tries))
	left, err := o.Host.Deadline(ctx)
	if err != nil {
		return fmt.Errorf("deadline of the trial: %w", err)
	}
	began := time.Now()
	v, err := o.Services.Judge(ctx, max(left-reserve, 0), a.Before, func(p health.Progress) {
		if t.keep(&p) {
			o.Host.Announce(ctx, fmt.Sprintf("trial of %s: %s", version, p.Text))
		}
	})
	t.keep(nil)
	if err != nil {
		return err
	}
	judged := history.StepTime{Step: history.StepJudge, DurationS: status.InSeconds(time.Since(began))}
	o.print(ctx, version, judged, nil)
	t.deciding.Lock()
	defer t.deciding.Unlock()
	if now, err := o.Selector.Read(); err != nil || now.Trial != o.Running.Slot {
		return err // an operator was faster, and the machine restarts
	}
	end := history.End{Verdict: history.Confirmed, Text: v.Reason, Boots: a.Boots, Evidence: evidence(v), Steps: []history.StepTime{judged}}
	report, err := o.Selector.Report()
	if !v.Healthy && err == nil && report.LastResort { // only the running release can write the other slot anew
		o.Host.Announce(ctx, fmt.Sprintf("version %s is not healthy, but cannot be rolled back: slot %s is damaged", version, slots.Confirmed))
	} else if !v.Healthy {
		end.Verdict, end.Reason = history.RolledBack, history.Health
		if err := t.m.close(a.ID, end); err != nil {
			o.Log.Error("outcome not saved", "error", err) // going back is what matters
		}
		return t.goBack(ctx, v.Reason, true)
	}
	return t.confirm(ctx, a, end)
}

// keep keeps how far the judge is, and reports whether that is news.
func (t *trial) keep(p *health.Progress) (news bool) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	news = p != nil && (t.progress == nil || t.progress.Text != p.Text)
	t.progress = p
	return news
}

// confirm does the last step.
func (t *trial) confirm(ctx context.Context, a history.Attempt, end history.End) error {
	o := t.m.o
	began := time.Now()
	if _, err := o.Selector.Confirm(o.Running.Slot); err != nil {
		return fmt.Errorf("confirm version %s: %w", o.Running.Version, err)
	}
	o.Host.Announce(ctx, fmt.Sprintf("version %s is confirmed", o.Running.Version))
	// In this order: if the power is cut between the two, the attempt is still open, and the next start does both.
	err := o.Host.Confirmed(ctx)
	confirmed := history.StepTime{Step: history.StepConfirm, DurationS: status.InSeconds(time.Since(began))}
	o.print(ctx, o.Running.Version, confirmed, err)
	end.Steps = append(end.Steps, confirmed)
	return errors.Join(err, t.m.close(a.ID, end))
}

// end goes back from the running release, on trial, at an operator's word.
func (t *trial) end(ctx context.Context, text string) error {
	o := t.m.o
	t.deciding.Lock()
	defer t.deciding.Unlock()
	now, err := o.Selector.Read()
	if err != nil {
		return err
	}
	if now.Trial != o.Running.Slot {
		return fmt.Errorf("%w: the trial has just ended (%s): roll back once more if it was confirmed", ErrRefused, now)
	}
	st, open, err := o.History.State()
	if err == nil && open {
		err = t.m.close(st.Attempt, history.End{Verdict: history.RolledBack, Reason: history.Operator, Text: text})
	}
	return errors.Join(err, t.goBack(ctx, text, true))
}

// goBack ends the trial of the running slot and restarts the machine. With drains it moves the pods away first, as far as init's
// deadline permits.
func (t *trial) goBack(ctx context.Context, why string, drains bool) error {
	o := t.m.o
	o.Host.Announce(ctx, fmt.Sprintf("version %s failed its trial: %s; rolling back", o.Running.Version, why))
	_, err := o.Selector.RollBack()
	if err != nil {
		o.Log.Error("not rolled back, the tries will run out", "error", err)
	}
	if left, err := o.Host.Deadline(ctx); drains && err == nil && left > leastDrain {
		if err := t.m.drain(ctx, min(left-reserve/2, usualDrain)); err != nil {
			o.Log.Warn("not drained", "error", err)
		}
	}
	return errors.Join(err, t.m.reboot(ctx))
}

// evidence is a verdict's, as the history keeps it.
func evidence(v health.Verdict) []history.Evidence {
	var all []history.Evidence
	for _, c := range v.Evidence {
		text := c.Text
		if !c.OK && c.Failed != "" && c.Failed != c.Text {
			text += " (before: " + c.Failed + ")"
		}
		all = append(all, history.Evidence{Check: c.Name, OK: c.OK, Text: text, Time: time.Now(), Count: c.Looks})
	}
	return all
}
