package upgrade

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Options are what a Manager works with. The engine's Directory and Progress are the manager's to set; Host and Services are
// required.
type Options struct {
	Engine
	Settings config.Upgrade
	Zone     *time.Location // the machine's time zone, by which windows open; nil is UTC
}

// Manager does upgrades, one at a time: an operator's, the cluster's, and those of the machine's own channel. Its methods are
// safe for concurrent use.
type Manager struct {
	o     Options
	trial trial // what follows a restart
	auto  auto  // what the daemon does by itself
	node  node  // what the cluster and the machine tell each other

	mu       sync.Mutex // guards all below, and what trial, auto and node say that it guards
	job      *job       // what is done now; nil: nothing
	progress Progress   // of the job
	draining bool       // the pods are being moved away, or were: the restart follows
	leaving  bool       // the restart was asked for
	refusal  string     // of the last upgrade, if its release lacks drivers in use
}

// job is one thing that the machine is reserved for.
type job struct {
	what   string // for people
	writes bool   // to the inactive slot
	// own says that the daemon began it by itself: an operator's wish overtakes it.
	own   bool
	order *nodeupgrade.Wanted // that it answers; nil: it is no order's
	tell  func(Progress)      // nil: nobody looks on
	stop  context.CancelCauseFunc
	ended chan struct{} // closed when the job has ended
}

// Why a job was stopped.
var (
	errWithdrawn = errors.New("the cluster does not want it any more")
	errOvertaken = errors.New("an operator wants something else")
	errCancelled = errors.New("an operator cancelled it")
)

// ErrBusy says that something else is under way.
var ErrBusy = errors.New("another upgrade or rollback is under way: see \"cairnctl upgrade status\"")

// New returns a manager. It touches nothing.
func New(o Options) *Manager {
	if o.Tries == 0 {
		o.Tries = slot.DefaultTries
	}
	m := &Manager{o: o}
	m.trial = trial{m: m}
	m.auto = auto{m: m, began: time.Now(), news: make(chan struct{}, 1)}
	m.node = node{m: m, news: make(chan struct{}, 1)}
	return m
}

// Run first does what follows the machine's restart. Then, until ctx ends, it does by itself what the cluster orders, what was
// interrupted, and what the channel brings.
func (m *Manager) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.node.run(ctx) })
	err := retry.Until(ctx, firstStartRetry, lastStartRetry, func() error {
		err := m.trial.settle(ctx)
		m.auto.keepProblem(err)
		return err
	}, func(err error, _ time.Duration) { m.o.Log.Error("upgrades", "error", err) })
	if err == nil {
		m.auto.run(ctx)
	}
}

// signal wakes the goroutines that wait for news. It is called with mu held, or without.
func (m *Manager) signal() {
	for _, c := range []chan struct{}{m.auto.news, m.node.news} {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// claim reserves the machine for one job.
func (m *Manager) claim(j job) (done func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.job != nil {
		return nil, fmt.Errorf("%w (%s)", ErrBusy, m.job.what)
	}
	j.ended = make(chan struct{})
	m.job = &j
	m.signal()
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.job, m.progress = nil, Progress{}
		close(j.ended)
		m.signal()
	}, nil
}

// Plan returns what Upgrade would do.
func (m *Manager) Plan(ctx context.Context, q Request) (Plan, error) {
	return m.engage(ctx, q, job{what: "planning an upgrade"}, Engine.Plan)
}

// Upgrade upgrades, and tells where it is. It returns when the last step that the request wants is done. The last thing that
// it tells before the machine restarts is history.StepRestart. What the daemon does by itself makes way, and is resumed later.
func (m *Manager) Upgrade(ctx context.Context, q Request, tell func(Progress)) (Plan, error) {
	m.overtake(errOvertaken)
	q.origin = fromOperator
	if q.Restart {
		return m.finish(ctx, q, job{what: "restarting into what was prepared", tell: tell})
	}
	return m.run(ctx, q, job{what: "upgrading", tell: tell})
}

// run upgrades.
func (m *Manager) run(ctx context.Context, q Request, j job) (Plan, error) {
	j.writes = true
	plan, err := m.engage(ctx, q, j, Engine.Run)
	if err == nil || final(err) || len(plan.LostDrivers) > 0 { // otherwise it did not come as far as the drivers
		m.keepRefusal(plan)
	}
	return plan, m.auto.learn(err)
}

// keepRefusal keeps why a plan was refused, if that was for its drivers.
func (m *Manager) keepRefusal(plan Plan) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refusal = ""
	if err := plan.refusal(); err != nil && len(plan.LostDrivers) > 0 {
		m.refusal = err.Error()
	}
}

// Refusal says why the last upgrade was refused, if its release lacks drivers in use. Unlike other refusals, this one stops each
// later release too, until a person acts.
func (m *Manager) Refusal() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.refusal
}

// finish arms what is prepared, and restarts. The release directory is the one that it came from.
func (m *Manager) finish(ctx context.Context, q Request, j job) (Plan, error) {
	st, _, err := m.o.History.State()
	if err != nil {
		return Plan{}, err
	}
	j.writes, q.Source = true, st.Source
	plan, err := m.engage(ctx, q, j, Engine.Finish)
	return plan, m.auto.learn(err)
}

// back goes back to the release before.
func (m *Manager) back(ctx context.Context, j job) error {
	_, err := m.engage(ctx, Request{ByItself: j.own}, j, Engine.Back)
	return m.auto.learn(err)
}

// engage reserves the machine, and does one thing with the engine and the release directory that q names.
func (m *Manager) engage(ctx context.Context, q Request, j job, do func(Engine, context.Context, Request) (Plan, error)) (Plan, error) {
	ctx, j.stop = context.WithCancelCause(ctx)
	defer j.stop(nil)
	done, err := m.claim(j)
	if err != nil {
		return Plan{}, err
	}
	defer done()
	e, leaves := m.o.Engine, false
	if e.Directory, err = e.Services.OpenDirectory(q.Source); err != nil {
		return Plan{}, err
	}
	if e.Directory != nil {
		defer e.Directory.Close()
	}
	e.Progress = func(p Progress) {
		leaves = leaves || p.Step == history.StepDrain
		m.advance(ctx, p)
		if j.tell != nil {
			j.tell(p)
		}
	}
	plan, err := do(e, ctx, q)
	if err == nil {
		return plan, nil
	}
	if leaves {
		m.leave(ctx, false)
	}
	if ctx.Err() != nil { // the engine need not have said why
		err = fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}
	return plan, err
}

// advance keeps where the job is, and lets the cluster know what matters to it.
func (m *Manager) advance(ctx context.Context, p Progress) {
	m.mu.Lock()
	was := m.progress
	m.progress = p
	m.mu.Unlock()
	switch {
	case p.Step == history.StepDrain:
		m.beginDrain()
	case p.Step == history.StepRestart:
		m.leave(ctx, true)
	case was.Percent/percents != p.Percent/percents:
		m.signal()
	}
}

// beginDrain notes that the pods are moved away. From here on the machine is about to restart, until leave says otherwise.
func (m *Manager) beginDrain() {
	if m.o.Node == nil {
		return
	}
	m.node.writing.Lock() // an earlier cordon is not taken back now
	defer m.node.writing.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.draining, m.node.cordoned = true, true
	m.signal()
}

// leave notes that the machine restarts now, or does not after all. The cluster hears of the restart before it happens, if it
// answers at once.
func (m *Manager) leave(ctx context.Context, leaves bool) {
	m.mu.Lock()
	m.leaving, m.draining = leaves, leaves
	m.mu.Unlock()
	if !leaves {
		m.signal()
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lastWords)
	defer cancel()
	if err := m.node.reportState(ctx); err != nil {
		m.o.Log.Warn("the cluster was not told of the restart", "error", err)
	}
}

// drain moves the pods to other machines, within limit.
func (m *Manager) drain(ctx context.Context, limit time.Duration) error {
	m.beginDrain()
	return m.o.drain(ctx, limit)
}

// reboot restarts the machine.
func (m *Manager) reboot(ctx context.Context) error {
	m.leave(ctx, true)
	err := m.o.Host.Reboot(ctx)
	if err != nil {
		m.leave(ctx, false)
	}
	return err
}

// Restart moves the pods away and restarts the machine, in the slot that runs. The error wraps ErrBusy while something else is
// under way.
func (m *Manager) Restart(ctx context.Context, why string) error {
	done, err := m.claim(job{what: "restarting: " + why})
	if err != nil {
		return err
	}
	defer done()
	if err := m.drain(ctx, usualDrain); err != nil {
		m.leave(ctx, false)
		return err
	}
	return m.reboot(ctx)
}

// overtake stops what the daemon does by itself, and waits until that has ended; with why errCancelled an operator's upgrade
// too.
func (m *Manager) overtake(why error) {
	m.mu.Lock()
	j := m.job
	m.mu.Unlock()
	if j == nil || j.stop == nil {
		return
	}
	if !j.own && !errors.Is(why, errCancelled) {
		return
	}
	j.stop(why)
	<-j.ended
}

// Cancel gives up the upgrade that is under way, or that waits to be resumed. What is armed and was not started is disarmed.
// The machine does not take that version from its channel again.
func (m *Manager) Cancel(ctx context.Context, text string) error {
	m.overtake(errCancelled)
	s, err := m.state()
	if err != nil {
		return err
	}
	if s.pending() {
		if done, err := m.cancelOrder(s, text); err != nil || done {
			return err
		}
	}
	done, err := m.claim(job{what: "cancelling"})
	if err != nil {
		return err
	}
	defer done()
	return m.o.Cancel(text)
}

// cancelOrder keeps that an operator does not want what the cluster has ordered, so that a restart does not begin it again.
// done says that no upgrade is open.
func (m *Manager) cancelOrder(s state, text string) (done bool, err error) {
	if s.open == nil {
		a, err := m.o.History.Begin(history.Attempt{
			From: m.o.Running.Info, To: release.Info{Version: s.order.Version}, Slot: m.o.Running.Slot.Other(), Started: time.Now(), Order: s.order.ID,
		})
		if err == nil {
			err = m.close(a.ID, history.End{Verdict: history.Abandoned, Reason: history.Operator, Text: text})
		}
		m.signal()
		return true, err
	}
	a, found, err := m.o.History.Attempt(s.open.Attempt)
	if err != nil || !found {
		return false, err
	}
	a.Order = s.order.ID
	return false, m.o.History.Save(a)
}

// close keeps how an attempt ended.
func (m *Manager) close(id string, end history.End) error {
	end.Time = time.Now()
	if err := m.o.History.Close(id, end); err != nil && !errors.Is(err, history.ErrNoAttempt) {
		return err
	}
	return nil
}

// RollBack goes back to the release before the running one. If that is on trial, the trial ends; if another one is armed and
// was not started, that is disarmed. From a confirmed release the one before it is tried as any other. The release that is
// left goes into quarantine. restart says whether the machine restarts now.
func (m *Manager) RollBack(ctx context.Context, text string) (restart bool, err error) {
	if m.trial.running() { // the judge has reserved the machine, and is overtaken
		return true, m.trial.end(ctx, text)
	}
	m.overtake(errOvertaken)
	slots, err := m.o.Selector.Read()
	switch {
	case err != nil:
		return false, err
	case slots.Trial == m.o.Running.Slot:
		done, err := m.claim(job{what: "rolling back"})
		if err != nil {
			return false, err
		}
		defer done()
		return true, m.trial.end(ctx, text)
	case slots.Trial != slot.None:
		return false, m.Cancel(ctx, text)
	}
	err = m.back(ctx, job{what: "rolling back"})
	return err == nil, err
}

// Occupied says what keeps others from looking after the machine: trial, that its release is judged or that it restarts;
// busy, that an upgrade is under way.
func (m *Manager) Occupied() (trial, busy bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.trial.settled || m.leaving || m.draining, m.job != nil
}

// Attempts returns the last upgrades, the newest first.
func (m *Manager) Attempts() ([]history.Attempt, error) { return m.o.History.Attempts() }

// Clear takes a version out of quarantine.
func (m *Manager) Clear(version string) error {
	defer m.signal()
	return m.o.History.Release(version)
}
