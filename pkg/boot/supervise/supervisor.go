package supervise

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/loadavg"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/linux/reaper"
)

// Supervisor runs services. Its methods may be called from any goroutine.
type Supervisor struct {
	opt   Options
	units []*unit       // in the order given to New
	wake  chan struct{} // a deadline or a dependency may have changed
	beat  atomic.Int64  // time since power-on of the loop's last turn, in ns

	mu      sync.Mutex // guards all below, and the machines in units
	stopped bool       // Run has begun to stop
	changes []status.Process
}

// maxNap limits the sleep of an idle loop, so that Healthy can tell whether it runs.
const maxNap = 2 * time.Second

// Healthy reports whether the loop has turned within the last patience. It is false after a deadlock or in an endless
// loop. init then stops feeding the watchdog.
func (s *Supervisor) Healthy(patience time.Duration) bool {
	return s.opt.Since()-time.Duration(s.beat.Load()) <= patience
}

// Run runs the services until ctx ends. Then it stops them, dependents first, and returns when none is left. Call it
// once.
func (s *Supervisor) Run(ctx context.Context) error {
	for _, u := range s.units {
		go func() {
			defer s.recovered("notifications of " + u.m.svc.Name)
			u.sock.Serve(func(m notify.Message) { s.notified(u, m) },
				func(err error) { s.opt.Logf("supervise: %s: notification: %v", u.m.svc.Name, err) })
		}()
	}
	defer s.closeUnits()
	timer := time.NewTimer(0)
	defer timer.Stop()
	done := ctx.Done()
	for {
		next, finished := s.turn(ctx.Err() != nil)
		s.beat.Store(int64(s.opt.Since()))
		if finished {
			return nil
		}
		timer.Reset(next)
		select {
		case <-done:
			done = nil // from now on each turn stops the services that it can
		case <-s.wake:
		case <-timer.C:
		}
	}
}

// turn handles everything that is due. It returns how long to sleep, and whether all services have stopped after a
// shutdown.
func (s *Supervisor) turn(stop bool) (nap time.Duration, finished bool) {
	nap = time.Second // after a panic, so that the loop does not spin
	defer s.tellChanges()
	defer s.recovered("loop")
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = s.stopped || stop
	for _, u := range s.units {
		switch {
		case s.stopped && !u.m.down && s.dependentsStopped(u):
			s.do(u, func(now time.Duration) ([]action, error) { return u.m.request(now, reqShutdown) })
		case !s.stopped && u.m.state == Waiting && s.dependenciesReady(u):
			s.do(u, func(time.Duration) ([]action, error) { return u.m.dependenciesReady() })
		}
		if u.m.silent() && u.waitsForDisk() {
			s.do(u, u.m.waits)
		}
		if u.m.silent() && u.waitsForCPU(loadavg.Path) {
			s.do(u, u.m.starves)
		}
		s.do(u, u.m.tick)
	}
	now := s.opt.Since()
	nap, finished = maxNap, s.stopped
	for _, u := range s.units {
		finished = finished && u.m.down && u.m.state == Stopped
		if u.m.deadline != 0 {
			nap = min(nap, max(u.m.deadline-now, time.Millisecond))
		}
	}
	return nap, finished
}

func (s *Supervisor) dependenciesReady(u *unit) bool {
	for _, o := range s.units {
		if slices.Contains(u.m.svc.After, o.m.svc.Name) && !o.m.satisfied() {
			return false
		}
	}
	return true
}

func (s *Supervisor) dependentsStopped(u *unit) bool {
	for _, o := range s.units {
		if slices.Contains(o.m.svc.After, u.m.svc.Name) && !(o.m.down && o.m.state == Stopped) {
			return false
		}
	}
	return true
}

// do passes one event to the machine and carries out its actions. s.mu is held.
func (s *Supervisor) do(u *unit, event func(now time.Duration) ([]action, error)) error {
	before := u.m.state
	acts, err := event(s.opt.Since())
	for len(acts) > 0 {
		a := acts[0]
		acts = append(acts[1:], s.act(u, a)...)
	}
	err = errors.Join(err, u.m.invariant())
	if err != nil {
		s.opt.Logf("supervise: %v", err)
	}
	if u.m.state != before {
		if crashLoop := before.tries() && u.m.state.tries(); !crashLoop {
			u.since = s.opt.Since()
		}
		s.warn(u, "set CPU weight", u.group.SetCPUWeight(u.cpuWeight()))
		s.changes = append(s.changes, u.describe())
		s.nudge()
	}
	return err
}

// act carries out one action and returns further ones.
func (s *Supervisor) act(u *unit, a action) []action {
	switch a.kind {
	case actStart:
		return s.spawn(u)
	case actTerm:
		s.warn(u, "SIGTERM", u.proc.Signal(unix.SIGTERM))
	case actKill:
		s.warn(u, "SIGKILL", u.kill())
	case actSweep:
		s.warn(u, "clean up", u.sweep())
	case actLog:
		s.opt.Logf("supervise: %s", a.text)
	case actTail:
		for _, line := range u.stream.last() {
			s.opt.Logf("supervise: %s | %s", u.m.svc.Name, consoleLine(line))
		}
	}
	return nil
}

func (s *Supervisor) warn(u *unit, what string, err error) {
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		s.opt.Logf("supervise: %s: %s: %v", u.m.svc.Name, what, err)
	}
}

// spawn starts the process and tells the machine the result.
func (s *Supervisor) spawn(u *unit) []action {
	proc, err := u.start(s.opt)
	now := s.opt.Since()
	var acts []action
	if err != nil {
		acts, err = u.m.spawnFailed(now, err)
	} else {
		u.proc = proc
		acts, err = u.m.spawned(now, proc.PID())
		go s.watch(u, proc, u.stream)
	}
	if err != nil {
		s.opt.Logf("supervise: %v", err)
	}
	if u.oomErr != nil && !u.oomSaid {
		u.oomSaid = true
		acts = append(acts, logf("%s: oom score %d not set: %v", u.m.svc.Name, u.m.svc.OOMScore, u.oomErr))
	}
	return acts
}

// drainTime is how long to wait for the last output of an ended process: a grandchild may hold the pipe open.
const drainTime = 100 * time.Millisecond

// watch waits for the end of one process and passes it to the machine.
func (s *Supervisor) watch(u *unit, proc *reaper.Process, out *stream) {
	defer s.recovered("exit of " + u.m.svc.Name)
	<-proc.Done()
	timer := time.NewTimer(drainTime)
	defer timer.Stop()
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		defer s.recovered("last output of " + u.m.svc.Name)
		<-proc.Copied()
		out.Close()
	}()
	select {
	case <-drained:
	case <-timer.C:
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if u.proc != proc {
		return // shutdown gave it up
	}
	s.do(u, func(now time.Duration) ([]action, error) { return u.m.exited(now, proc.Exit()) })
}

// notified handles a message of sd_notify. It accepts only those of the main process.
func (s *Supervisor) notified(u *unit, msg notify.Message) {
	defer s.recovered("notification of " + u.m.svc.Name)
	s.mu.Lock()
	defer s.mu.Unlock()
	if u.m.pid == 0 && u.proc != nil && msg.PID == u.proc.PID() {
		// The process has said why it gives up, and its end came first.
		if msg.HasStatus && u.m.state == Backoff {
			s.do(u, func(now time.Duration) ([]action, error) { return u.m.said(now, msg.Status), nil })
		}
		return
	}
	if u.m.pid == 0 || msg.PID != u.m.pid {
		s.opt.Logf("supervise: %s: notification of pid %d ignored, the main process is %d", u.m.svc.Name, msg.PID, u.m.pid)
		return
	}
	if msg.HasStatus {
		s.do(u, func(now time.Duration) ([]action, error) { return u.m.said(now, msg.Status), nil })
	}
	if msg.Ready && u.m.svc.Notify {
		s.do(u, u.m.notified)
	}
	if msg.Extend > 0 {
		s.do(u, func(now time.Duration) ([]action, error) { return u.m.extended(now + msg.Extend) })
	}
	if msg.Watchdog {
		s.do(u, u.m.alive)
	}
}

// ErrUnknown says that there is no service of that name.
var ErrUnknown = errors.New("no such process")

// SetEnv replaces Options.Env for the processes that start from now on.
func (s *Supervisor) SetEnv(env []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opt.Env = env
}

// Start starts a stopped service, or one that waits for its next start.
func (s *Supervisor) Start(name string) error { return s.request(name, reqStart) }

// Stop stops a service until somebody starts it.
func (s *Supervisor) Stop(name string) error { return s.request(name, reqStop) }

// Restart stops a service, if it runs, and starts it at once.
func (s *Supervisor) Restart(name string) error { return s.request(name, reqRestart) }

// SetEnabled starts a disabled service, or stops an enabled one and disables it. It does nothing if the service is so already.
func (s *Supervisor) SetEnabled(name string, enabled bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, err := s.unit(name)
	if err != nil || u.m.disabled != enabled {
		return err
	}
	req := reqStop
	if enabled {
		req = reqStart
	}
	u.m.disabled = !enabled
	return s.do(u, func(now time.Duration) ([]action, error) { return u.m.request(now, req) })
}

func (s *Supervisor) request(name string, req request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	u, err := s.unit(name)
	if err != nil {
		return err
	}
	if u.m.disabled {
		return fmt.Errorf("%w: %q", ErrUnknown, name)
	}
	return s.do(u, func(now time.Duration) ([]action, error) { return u.m.request(now, req) })
}

func (s *Supervisor) unit(name string) (*unit, error) {
	for _, u := range s.units {
		if u.m.svc.Name == name {
			return u, nil
		}
	}
	return nil, fmt.Errorf("%w: %q", ErrUnknown, name)
}

// Status returns the state of all enabled services, in the order given to New.
func (s *Supervisor) Status() []status.Process {
	s.mu.Lock()
	enabled := slices.DeleteFunc(slices.Clone(s.units), func(u *unit) bool { return u.m.disabled })
	out := make([]status.Process, 0, len(enabled))
	for _, u := range enabled {
		out = append(out, u.describe())
	}
	s.mu.Unlock()
	for i := range out { // reads files: not under the lock
		if out[i].PID != 0 {
			enabled[i].measure(&out[i])
		}
	}
	return out
}

// tellChanges calls OnChange outside the lock.
func (s *Supervisor) tellChanges() {
	s.mu.Lock()
	changes := s.changes
	s.changes = nil
	s.mu.Unlock()
	if s.opt.OnChange == nil {
		return
	}
	defer s.recovered("hook")
	for _, c := range changes {
		s.opt.OnChange(c)
	}
}

// nudge makes the loop turn.
func (s *Supervisor) nudge() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// recovered keeps a panic, also of a callback, from ending PID 1.
func (s *Supervisor) recovered(where string) {
	if v := recover(); v != nil {
		s.opt.Logf("supervise: panic in %s: %v\n%s", where, v, debug.Stack())
	}
}

func (s *Supervisor) closeUnits() {
	for _, u := range s.units {
		if err := u.close(); err != nil {
			s.opt.Logf("supervise: %s: %v", u.m.svc.Name, err)
		}
	}
}
