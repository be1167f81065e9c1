package upgrade

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
)

const (
	// firstLook is how long after its start a machine leaves upgrades alone that nobody waits for: it has other things to do.
	firstLook = 2 * time.Minute
	// firstSpread bounds by how much machines differ that started at the same moment.
	firstSpread = 5 * time.Minute
	// hearing is how long a machine without a word of its cluster holds back with what its own channel brings.
	hearing = time.Hour
	// firstStartRetry and lastStartRetry are the first and the longest pause after trial.settle failed.
	firstStartRetry = 5 * time.Second
	lastStartRetry  = time.Minute
	// firstRetry and lastRetry are those after an upgrade was interrupted. The pause doubles.
	firstRetry = time.Minute
	lastRetry  = time.Hour
	// longestSleep is the longest pause without a look at the state: the clock may be set in the meantime.
	longestSleep = 10 * time.Minute
	// mostSpread bounds by how much machines differ that wait for the same window.
	mostSpread = 30 * time.Minute
)

// auto does what next says.
type auto struct {
	m     *Manager
	began time.Time
	news  chan struct{} // wakes run

	problem  string    // why the last thing that it did failed; guarded by Manager.mu, as all below
	failures int       // in a row, of upgrades
	retry    time.Time // no upgrade is tried before that
}

// run does one action after the other, until ctx ends.
func (d *auto) run(ctx context.Context) {
	settings := d.m.o.Settings
	calm := time.Now().Add(firstLook)
	look := calm.Add(spread(firstSpread)) // power may have come back to all of a town's machines at once
	for ctx.Err() == nil {
		if _, busy := d.m.Occupied(); busy { // an operator's upgrade looks like one to resume; its end is news
			d.sleep(ctx, doNothing, 0)
			continue
		}
		in, err := d.inputs()
		if err != nil {
			d.m.o.Log.Error("upgrades", "error", err)
			_ = retry.Pause(ctx, lastStartRetry) // the loop's condition sees whether ctx has ended
			continue
		}
		in.calm, in.look = calm, look
		do, at := in.next()
		if do == doNothing || at.After(in.now) {
			d.sleep(ctx, do, at.Sub(in.now))
			continue
		}
		err = d.do(ctx, do, in)
		if do == doPrepare && (err == nil || final(err)) {
			look = time.Now().Add(settings.Interval() + spread(settings.Interval()/10))
		}
	}
}

// sleep waits until there is news, or it is time for what comes next.
func (d *auto) sleep(ctx context.Context, next action, wait time.Duration) {
	switch {
	case next == doNothing || wait > longestSleep:
		wait = longestSleep
	case next == doRestart: // servers of one cluster should not restart at the same time
		wait += spread(min(d.m.o.Settings.Window.Duration()/2, mostSpread))
	}
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-d.news:
	case <-t.C:
	}
}

// inputs gathers what next decides by.
func (d *auto) inputs() (inputs, error) {
	s, err := d.m.state()
	if err != nil {
		return inputs{}, err
	}
	return s.inputs(d.m.o.Settings, d.m.o.Node == nil || time.Since(d.began) >= hearing), nil
}

// do does one action, and keeps what came of it.
func (d *auto) do(ctx context.Context, do action, in inputs) error {
	var err error
	switch do {
	case doOrder:
		err = d.follow(ctx, *in.order)
	case doRepeat:
		_, err = d.m.run(ctx, repeated(*in.asked), job{what: "resuming an operator's upgrade", own: true})
	case doResume:
		if in.open.Back {
			err = d.m.back(ctx, job{what: "resuming the rollback", own: true})
			break
		}
		// The restart waits for the window, whoever asked for it: nobody knows at what hour the power comes back.
		q := Request{Version: in.open.Version, Source: in.open.Source, NoReboot: in.open.NoReboot, Prepare: !in.open.NoReboot, ByItself: !in.open.Hold}
		_, err = d.m.run(ctx, q, job{what: "resuming the upgrade to " + q.Version, own: true})
	case doGiveUp:
		err = d.learn(d.giveUp(in))
	case doPrepare:
		_, err = d.m.run(ctx, Request{Prepare: true, ByItself: true}, job{what: "following the channel", own: true})
	case doRestart:
		q := Request{Version: in.open.Version, NoReboot: in.open.NoReboot, ByItself: true}
		if err = d.m.o.spare(ctx); err != nil {
			err = d.learn(err)
			break
		}
		_, err = d.m.finish(ctx, q, job{what: "restarting into version " + q.Version, own: true})
	}
	if errors.Is(err, ErrCurrent) || errors.Is(err, ErrBusy) {
		d.keepProblem(nil)
	} else {
		d.keepProblem(err)
	}
	if err != nil {
		d.m.o.Log.Warn("upgrades", "action", string(do), "error", err)
	}
	if (do == doResume || do == doRestart) && final(err) { // it would be refused for ever
		return errors.Join(err, d.m.close(in.open.Attempt, history.End{Verdict: history.Abandoned, Text: err.Error()}))
	}
	return err
}

// follow does what the cluster has ordered.
func (d *auto) follow(ctx context.Context, w nodeupgrade.Wanted) error {
	q := Request{
		Version: w.Version, Source: w.Source, Order: w.ID, Prepare: w.Step == nodeupgrade.Prepare, DrainLimit: time.Duration(w.DrainS) * time.Second,
		DropDrivers: w.DropDrivers,
	}
	j := job{what: fmt.Sprintf("%s of %s for the roll-out %s", w.Step, w.Version, w.Upgrade), own: true, order: &w}
	err := ErrNotPrepared
	if w.Step == nodeupgrade.Restart {
		_, err = d.m.finish(ctx, q, j)
	}
	if errors.Is(err, ErrNotPrepared) {
		_, err = d.m.run(ctx, q, j)
	}
	switch {
	case errors.Is(err, errWithdrawn):
		return nil // what is wanted now decides what becomes of the slot
	case errors.Is(err, ErrRefused):
		d.m.node.refuse(w.ID, err.Error())
	}
	return err
}

// giveUp ends an upgrade that only the cluster wanted.
func (d *auto) giveUp(in inputs) error {
	done, err := d.m.claim(job{what: "giving up the upgrade to " + in.open.Version})
	if err != nil {
		return err
	}
	defer done()
	err = d.m.close(in.open.Attempt, history.End{Verdict: history.Abandoned, Text: errWithdrawn.Error()})
	if err == nil && in.armed {
		_, err = d.m.o.Selector.RollBack()
	}
	return err
}

// final reports whether trying again now would come to the same.
func final(err error) bool { return errors.Is(err, ErrRefused) || errors.Is(err, ErrCurrent) }

// learn decides from the outcome of an upgrade how long to wait before the next attempt, and returns it.
func (d *auto) learn(err error) error {
	d.m.mu.Lock()
	defer d.m.mu.Unlock()
	notPrepared := errors.Is(err, ErrNotPrepared) && !errors.Is(err, ErrMedium)
	noRetry := final(err) || errors.Is(err, errWithdrawn) || notPrepared
	if err == nil || noRetry {
		d.failures, d.retry = 0, time.Time{}
		return err
	}
	wait := min(firstRetry<<min(d.failures, 10), lastRetry)
	d.failures++
	d.retry = time.Now().Add(wait + spread(wait/10))
	return err
}

// spread returns a random time of at most that length, so that the machines of a fleet do not all act at once.
func spread(most time.Duration) time.Duration { return rand.N(most + 1) }

// keepProblem records why the last action failed.
func (d *auto) keepProblem(err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	d.m.mu.Lock()
	defer d.m.mu.Unlock()
	if d.problem != text {
		d.problem = text
		d.m.signal()
	}
}
