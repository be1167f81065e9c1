package supervise

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/reaper"
)

// State is the state of a service.
type State string

// The states; the package comment draws the transitions.
const (
	Waiting  State = "waiting"  // for its dependencies, before its first start
	Starting State = "starting" // started, not yet ready
	Ready    State = "ready"    // it serves
	Done     State = "done"     // a one-shot service that has done its work
	Stopping State = "stopping" // told to end
	Backoff  State = "backoff"  // ended by itself, waits for its next start
	Stopped  State = "stopped"  // by an operator or a shutdown; stays so until told to start
)

// tries reports whether s is one of the two states between which a service goes back and forth until it is ready.
func (s State) tries() bool { return s == Starting || s == Backoff }

// Restart delays. The first one is short, so that a single crash costs pods and operators nothing.
const (
	quickDelay   = 200 * time.Millisecond
	firstDelay   = time.Second
	maxDelay     = time.Minute
	healthyAfter = 5 * time.Minute  // after this time in Ready, earlier failures no longer count
	killPatience = 10 * time.Second // between two reports of a process that survives SIGKILL
	sayEvery     = 10 * time.Second // between two status messages of one service on the console
)

// starvedPeriods is for how many periods of its watchdog a process may be silent while it waits for a CPU. There is a limit, because one
// that spins on an overloaded machine looks the same.
const starvedPeriods = 10

// action is what a transition asks the supervisor to do, in this order.
type action struct {
	kind actionKind
	text string // of actLog
}

type actionKind string

const (
	actStart actionKind = "start" // fork; spawned or spawnFailed follows at once
	actTerm  actionKind = "term"  // SIGTERM to the main process
	actKill  actionKind = "kill"  // SIGKILL to the service
	actSweep actionKind = "sweep" // kill the processes that the main process left behind
	actLog   actionKind = "log"   // a line for the console
	actTail  actionKind = "tail"  // the service's last lines of output for the console
)

func logf(format string, args ...any) action {
	return action{kind: actLog, text: fmt.Sprintf(format, args...)}
}

// errIllegal is an event that a state does not allow. It is a bug of the supervisor, and only logged.
var errIllegal = errors.New("illegal transition")

// afterStop is what follows after Stopping.
type afterStop int

const (
	thenStopped afterStop = iota
	thenStart
	thenBackoff
)

// machine is the state of one service. All times are since power-on. The Supervisor's lock guards it.
type machine struct {
	svc       Service
	state     State
	then      afterStop     // for Stopping
	down      bool          // the whole supervisor is stopping: nothing may start again
	disabled  bool          // the configuration does not ask for the service
	deadline  time.Duration // when tick must act; 0: never
	pid       int           // not 0 in Starting, Ready and Stopping only
	killed    bool          // SIGKILL was sent in this Stopping
	hung      bool          // the watchdog led to this Stopping
	failures  int           // in a row
	starts    int
	started   time.Duration
	ready     time.Duration // 0: not ready
	heard     time.Duration // the last sign of life of a Ready process
	blocked   time.Duration // when it was last seen to wait for a disk
	queued    time.Duration // when it was last seen to wait for a CPU
	looked    time.Duration // the last tick
	lastExit  string
	message   string        // the last STATUS= of the process
	lastError string        // the message of the last run that ended by itself
	told      string        // the last message on the console
	mayTell   time.Duration // when the next message may go to the console
}

// satisfied reports whether the services that depend on this one may start.
func (m *machine) satisfied() bool { return m.state == Ready || m.state == Done }

func newMachine(svc Service) *machine {
	if svc.Disabled {
		return &machine{svc: svc, state: Stopped, disabled: true}
	}
	return &machine{svc: svc, state: Waiting}
}

func (m *machine) illegal(event string) error {
	return fmt.Errorf("%s: %w: %s while %s", m.svc.Name, errIllegal, event, m.state)
}

// dependenciesReady is called once, when all services in After are ready.
func (m *machine) dependenciesReady() ([]action, error) {
	if m.state != Waiting {
		return nil, m.illegal("dependencies ready")
	}
	return m.start(), nil
}

// start moves to Starting; spawned or spawnFailed must follow before any other event.
func (m *machine) start() []action {
	m.lastError = m.lastWords()
	m.state, m.deadline, m.ready, m.killed, m.hung, m.message = Starting, 0, 0, false, false, ""
	return []action{{kind: actStart}}
}

func (m *machine) spawned(now time.Duration, pid int) ([]action, error) {
	if m.state != Starting || m.pid != 0 {
		return nil, m.illegal("spawned")
	}
	m.pid, m.started = pid, now
	m.starts++
	acts := []action{logf("%s started, pid %d", m.svc.Name, pid)}
	if !m.svc.Notify && !m.svc.Oneshot {
		m.state, m.ready = Ready, now
		return acts, nil
	}
	if m.svc.ReadyTimeout > 0 {
		m.deadline = now + m.svc.ReadyTimeout
	}
	return acts, nil
}

func (m *machine) spawnFailed(now time.Duration, err error) ([]action, error) {
	if m.state != Starting || m.pid != 0 {
		return nil, m.illegal("spawn failed")
	}
	m.lastExit = err.Error()
	return m.backoff(now, "could not be started: "+err.Error()), nil
}

// backoff counts a failure and waits before the next start.
func (m *machine) backoff(now time.Duration, why string) []action {
	if m.ready != 0 && now-m.ready >= healthyAfter {
		m.failures = 0
	}
	m.failures++
	d := delay(m.failures)
	m.state, m.pid, m.ready, m.deadline = Backoff, 0, 0, now+d
	return []action{logf("%s %s; start again in %s", m.svc.Name, why, d)}
}

// delay is the pause after the n-th failure in a row.
func delay(n int) time.Duration {
	if n <= 1 {
		return quickDelay
	}
	d := firstDelay
	for range n - 2 {
		if d *= 2; d >= maxDelay {
			return maxDelay
		}
	}
	return d
}

// notified handles READY=1 of the main process.
func (m *machine) notified(now time.Duration) ([]action, error) {
	switch m.state {
	case Starting:
		m.state, m.ready, m.heard, m.deadline = Ready, now, now, 0
		return []action{logf("%s ready after %s", m.svc.Name, short(now-m.started))}, nil
	case Ready, Stopping: // repeated, or too late to matter
		return nil, nil
	default:
		return nil, m.illegal("ready notification")
	}
}

// extended handles EXTEND_TIMEOUT_USEC= of the main process. It only moves the time by which that must be ready.
func (m *machine) extended(until time.Duration) ([]action, error) {
	if m.state == Starting && m.deadline != 0 {
		m.deadline = max(m.deadline, until)
	}
	return nil, nil
}

// alive handles WATCHDOG=1 of the main process.
func (m *machine) alive(now time.Duration) ([]action, error) {
	m.heard = now
	return nil, nil
}

// waits notes that the process waits in the kernel, mostly for a disk. A slow card can hold it for minutes, and it could not be
// ended either. It gets time to give a sign of life after that.
func (m *machine) waits(now time.Duration) ([]action, error) {
	m.blocked = now
	return nil, nil
}

// starves notes that the process waits for a CPU of an overloaded machine. A restart would only add to the load.
func (m *machine) starves(now time.Duration) ([]action, error) {
	m.queued = now
	return nil, nil
}

// starved reports whether a silent process has lately waited for a CPU.
func (m *machine) starved() bool { return m.silent() && m.lately(m.queued) }

// lately reports whether the process has not had the time for two signs of life since a moment.
func (m *machine) lately(moment time.Duration) bool { return m.looked-moment <= m.svc.Watchdog/3 }

// hangs reports whether the process has been silent for too long.
func (m *machine) hangs() bool {
	switch {
	case m.lately(m.blocked):
		return false
	case m.starved():
		return m.silence() > starvedPeriods*m.svc.Watchdog
	}
	return m.silence() > m.svc.Watchdog
}

// silence is how long a ready process with a watchdog has given no sign of life.
func (m *machine) silence() time.Duration {
	if m.state != Ready || m.svc.Watchdog == 0 {
		return 0
	}
	return m.looked - m.heard
}

// silent reports that a process has missed two signs of life. It may still recover.
func (m *machine) silent() bool { return m.silence() > m.svc.Watchdog/3 }

// look notes the time of a tick. The supervisor turns every maxNap. If it comes much later, the whole machine stood still, as
// a paused virtual machine does, and the process could not give a sign either.
func (m *machine) look(now time.Duration) {
	m.heard = min(now, m.heard+max(0, now-m.looked-2*maxNap))
	m.looked = now
}

// lastWords returns what the last run said before it ended by itself. That may arrive after its end.
func (m *machine) lastWords() string {
	if m.state == Backoff {
		return m.message
	}
	return m.lastError
}

// said handles STATUS= of the main process, which mostly says why it is not ready. The console shows it, too: at most
// one message every sayEvery, and always the last one.
func (m *machine) said(now time.Duration, text string) []action {
	m.message = text
	return m.tell(now)
}

// tell prints the last message on the console, if it is new and its time has come.
func (m *machine) tell(now time.Duration) []action {
	if m.message == "" || m.message == m.told || now < m.mayTell {
		return nil
	}
	m.told, m.mayTell = m.message, now+sayEvery
	return []action{logf("%s: %s", m.svc.Name, m.message)}
}

// exited handles the end of the main process.
func (m *machine) exited(now time.Duration, end reaper.Exit) ([]action, error) {
	acts := []action{{kind: actSweep}}
	ran := short(now - m.started)
	exit := end.String()
	switch m.state {
	case Starting, Ready:
		m.lastExit = exit
		if m.svc.Oneshot && end.Success() {
			return append(acts, m.finish(now, ran)), nil
		}
		m.mayTell = min(m.mayTell, now) // always print its last message, which says why
		acts = append(acts, m.tell(now)...)
		acts = append(acts, m.backoff(now, fmt.Sprintf("ended by itself after %s: %s", ran, exit))...)
		return append(acts, action{kind: actTail}), nil
	case Stopping:
		if m.hung {
			exit = "hung, " + exit
		}
		m.lastExit = exit
		m.pid, m.deadline, m.ready = 0, 0, 0
		switch {
		case m.then == thenBackoff && !m.down:
			return append(acts, m.backoff(now, "ended: "+exit)...), nil
		case m.then == thenStart && !m.down:
			m.failures = 0
			return append(acts, m.start()...), nil
		}
		m.state = Stopped
		return append(acts, logf("%s stopped: %s", m.svc.Name, exit)), nil
	case Stopped: // shutdown gave it up, and it ended nevertheless
		return nil, nil
	default:
		return nil, m.illegal("exit")
	}
}

// finish moves a one-shot service to Done. Its last message no longer applies.
func (m *machine) finish(now, ran time.Duration) action {
	if m.ready == 0 {
		m.ready = now
	}
	m.state, m.pid, m.deadline, m.failures, m.message, m.told = Done, 0, 0, 0, "", ""
	return logf("%s done after %s", m.svc.Name, ran)
}

// tick acts on a deadline that has passed, and on a message that had to wait.
func (m *machine) tick(now time.Duration) ([]action, error) {
	m.look(now)
	acts := m.tell(now)
	if m.hangs() {
		acts = append(acts, logf("%s (pid %d) hangs, it gave no sign of life for %s: stop it and start it again",
			m.svc.Name, m.pid, short(m.silence())), action{kind: actTail})
		m.hung = true
		return append(acts, m.stop(now, thenBackoff)...), nil
	}
	if m.deadline == 0 || now < m.deadline {
		return acts, nil
	}
	more, err := m.late(now)
	return append(acts, more...), err
}

func (m *machine) late(now time.Duration) ([]action, error) {
	switch m.state {
	case Starting:
		acts := []action{logf("%s was not ready within %s: stop it and start it again", m.svc.Name, m.svc.ReadyTimeout), {kind: actTail}}
		return append(acts, m.stop(now, thenBackoff)...), nil
	case Stopping:
		return m.insist(now), nil
	case Backoff:
		return m.start(), nil
	default:
		return nil, m.illegal("deadline")
	}
}

// insist sends SIGKILL after SIGTERM. If the process survives that, it keeps waiting, or at shutdown gives the
// process up.
func (m *machine) insist(now time.Duration) []action {
	m.deadline = now + killPatience
	if !m.killed {
		m.killed = true
		return []action{logf("%s (pid %d) did not end within %s of SIGTERM: SIGKILL", m.svc.Name, m.pid, m.svc.StopGrace), {kind: actKill}}
	}
	acts := []action{logf("%s (pid %d) survives SIGKILL: it hangs in the kernel, probably on a disk", m.svc.Name, m.pid)}
	if !m.down {
		return acts
	}
	m.state, m.pid, m.deadline, m.ready = Stopped, 0, 0, 0
	return acts
}

// stop moves a running service to Stopping.
func (m *machine) stop(now time.Duration, then afterStop) []action {
	m.state, m.then, m.killed, m.deadline = Stopping, then, false, now+m.svc.StopGrace
	return []action{{kind: actTerm}}
}

// request is what operators and the shutdown ask for.
type request string

const (
	reqStart    request = "start"
	reqStop     request = "stop"
	reqRestart  request = "restart"
	reqShutdown request = "shutdown" // stop for good
)

func (m *machine) request(now time.Duration, req request) ([]action, error) {
	if m.down && req != reqShutdown {
		return nil, fmt.Errorf("%s: the machine is shutting down", m.svc.Name)
	}
	switch req {
	case reqShutdown:
		m.down = true
		return m.end(now), nil
	case reqStop:
		return m.end(now), nil
	case reqStart, reqRestart:
	default:
		return nil, fmt.Errorf("%s: unknown request %q", m.svc.Name, req)
	}
	switch m.state {
	case Starting, Ready:
		if req == reqStart {
			return nil, nil
		}
		return m.stop(now, thenStart), nil
	case Stopping:
		m.then = thenStart
		return nil, nil
	case Waiting: // it starts when its dependencies are ready, whatever an operator asks
		return nil, nil
	case Backoff, Stopped, Done: // a one-shot service runs again
		m.failures = 0
		return m.start(), nil
	default:
		return nil, m.illegal(string(req))
	}
}

// end moves a service from any state to Stopped.
func (m *machine) end(now time.Duration) []action {
	switch m.state {
	case Starting, Ready:
		return m.stop(now, thenStopped)
	case Stopping:
		m.then = thenStopped
		return nil
	case Stopped:
		return nil
	case Done:
		m.state, m.ready = Stopped, 0
		return nil
	default: // Waiting and Backoff have no process
		m.state, m.deadline = Stopped, 0
		return []action{logf("%s stopped", m.svc.Name)}
	}
}

// invariant returns an error if the fields contradict each other. The supervisor calls it after every event.
func (m *machine) invariant() error {
	running := m.state == Starting || m.state == Ready || m.state == Stopping
	switch {
	case running != (m.pid != 0):
		return fmt.Errorf("%s: invariant: pid %d while %s", m.svc.Name, m.pid, m.state)
	case (m.state == Backoff || m.state == Stopping) && m.deadline == 0:
		return fmt.Errorf("%s: invariant: no deadline while %s", m.svc.Name, m.state)
	case m.inState(Ready, Waiting, Stopped, Done) && m.deadline != 0:
		return fmt.Errorf("%s: invariant: a deadline while %s", m.svc.Name, m.state)
	case m.state == Done && !m.svc.Oneshot:
		return fmt.Errorf("%s: invariant: done, and no one-shot service", m.svc.Name)
	case m.ready != 0 && !m.inState(Ready, Done, Stopping):
		return fmt.Errorf("%s: invariant: ready at %s while %s", m.svc.Name, m.ready, m.state)
	}
	return nil
}

func (m *machine) inState(states ...State) bool { return slices.Contains(states, m.state) }

func short(d time.Duration) time.Duration {
	if d > 10*time.Second {
		return d.Round(100 * time.Millisecond)
	}
	return d.Round(time.Millisecond)
}
