// Package system is init's second stage, which runs on the real root: it boots the machine phase by phase, keeps its
// processes running, and shuts it down in order.
//
// Start with phases.go, which lists the boot from top to bottom, and services.go, which lists the processes. The phases
// share their results through machine, below.
package system

import (
	"context"
	"errors"
	"log"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/cairn-os/cairn/init/internal/bootlog"
	"github.com/cairn-os/cairn/init/internal/feeder"
	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/linux/power"
	"github.com/cairn-os/cairn/pkg/linux/reaper"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Options say where the stage runs.
type Options struct {
	// Container: init runs in name spaces that another program prepared. It leaves the hardware, the disks and the kernel's
	// settings alone.
	Container bool
	Line      cmdline.Line
	// Since is the time since power-on, or since the container started.
	Since func() time.Duration
	Log   *log.Logger
	// Signals ask the node to stop.
	Signals <-chan os.Signal
	// Watchdog is the machine's; nil in a container.
	Watchdog *feeder.Feeder
}

// machine holds what the phases hand on to each other. They run one after the other, so only what other goroutines use
// needs a lock.
type machine struct {
	opt        Options
	log        *log.Logger
	commands   commands
	clock      clock
	devices    devices
	data       dataPartition // zero in a container
	disk       diskWatch     // over it
	wifi       wifi
	guestAgent guestAgent
	slot       runningSlot
	services   runningServices
	migration  migration
	release    release.Info
	seedErr    error // why CAIRN_SYS could not be read
	config     *config.Config
	generation status.Config  // that config is of
	install    config.Install // what an installer shall do
	hostname   string
	requests   chan power.Action
	reloads    chan time.Duration      // see initctl.Request.Try
	abort      context.CancelCauseFunc // ends the boot; does nothing after it

	mu      sync.Mutex // guards what follows, and config and generation once the services run
	phases  []status.Phase
	marks   []status.Mark
	network *keeper // nil until its phase
}

func newMachine(opt Options, r *reaper.Reaper, abort context.CancelCauseFunc) *machine {
	m := &machine{opt: opt, log: opt.Log, requests: make(chan power.Action, 4), reloads: make(chan time.Duration, 1), abort: abort}
	m.commands = commands{reaper: r, log: opt.Log, env: environment(nil)}
	m.data.commands, m.data.errors.log, m.wifi.commands = &m.commands, opt.Log, &m.commands
	m.clock = clock{log: opt.Log, ofHost: opt.Container}
	m.devices = devices{log: opt.Log, powerOff: func() { m.request(power.PowerOff) }}
	m.guestAgent = guestAgent{commands: &m.commands, changed: make(chan struct{}, 1)}
	m.devices.portsChanged = m.guestAgent.portsChanged
	m.migration.data.Root = "/"
	m.slot.log, m.slot.since, m.slot.processes = opt.Log, opt.Since, m.services.status
	m.slot.restart = func(cause error) { m.abort(cause); m.request(power.Reboot) }
	if name, ok := opt.Line.Get("cairn.slot"); ok {
		m.slot.slot = status.Slot{Name: strings.ToLower(name), State: status.SlotUnknown}
	}
	return m
}

// idleGCPercent is GOGC after the boot.
const idleGCPercent = 25

// Run boots the node, runs it and takes it down. It returns what the machine does next. If it returns an error, a phase
// failed, no services run, and the caller shows the emergency screen.
func Run(ctx context.Context, opt Options) (power.Action, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := copyToFile(opt.Log); err != nil {
		opt.Log.Print(err)
	}
	r, err := reaper.New()
	if err != nil {
		return power.None, err
	}
	guard.Go(opt.Log.Printf, "reaper", func() error { r.Serve(ctx); return nil })
	booting, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	m := newMachine(opt, r, abort)
	opt.Watchdog.Ask(func() error { return errors.Join(m.services.alive(), m.disk.alive()) })
	err = m.boot(booting)
	if errors.Is(err, sequence.ErrEnd) {
		action := <-m.requests
		m.shutdown(ctx, action)
		return action, nil
	}
	if err != nil {
		m.slot.stopDeadline()
		if !m.slot.overdue() {
			err = m.slot.failed(err)
			guard.Within(keepTimeout, m.log.Printf, "keep logs", func() error { return m.keepLogsOfFailedTrial(ctx) })
			return power.None, err
		}
		m.log.Print(m.slot.failed(interrupted(err))) // no emergency screen: the old version shall be back soon
	}
	if !opt.Container {
		guard.Go(opt.Log.Printf, "disk errors", func() error {
			m.data.errors.watch(ctx, func() (int, error) { return errorCount(m.data.device) }, func() { m.request(power.Reboot) })
			return nil
		})
		guard.Go(opt.Log.Printf, "data disk", func() error {
			read, err := blockReader(m.data.device.Path())
			if err == nil {
				m.disk.run(ctx, read)
			}
			return err
		})
	}
	// From here on init has little to do. Go's default would let it collect 4 MB of garbage first.
	debug.SetGCPercent(idleGCPercent)
	debug.FreeOSMemory()
	action := m.wait(ctx)
	m.shutdown(ctx, action)
	return action, nil
}

// boot runs the phases.
func (m *machine) boot(ctx context.Context) error {
	early, err := bootlog.Load("/")
	if err != nil {
		m.log.Print(err)
	}
	m.phases = early
	return m.runPhases(ctx, m.bootPhases())
}

func (m *machine) runPhases(ctx context.Context, phases []sequence.Phase) error {
	runner := sequence.Runner{Logf: m.log.Printf, Since: m.opt.Since, Done: func(p status.Phase) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.phases = append(m.phases, p)
	}}
	if _, err := runner.Run(ctx, phases); err != nil {
		return err
	}
	m.slot.current().Reached(slot.StageServices)
	m.banner()
	return nil
}

// banner prints the last line of the boot. cairnd reports the state of the node later.
func (m *machine) banner() {
	var where []string
	for _, a := range m.network.addresses() {
		where = append(where, a.Prefix)
	}
	if len(where) == 0 {
		where = []string{"no address yet"}
	}
	running, _ := m.slot.status()
	m.log.Printf("Cairn %s, node %s, slot %s (%s), %s: services started %v after power-on", m.release.Version, m.hostname,
		orNone(running.Name), running.State, strings.Join(where, ", "), m.opt.Since().Round(10*time.Millisecond))
	if m.generation.Idle == status.IdleUnencrypted {
		m.log.Printf("THIS MACHINE CANNOT ENCRYPT, so it joins no cluster: %s", m.generation.Problem)
	}
	if m.generation.Idle == status.IdleWrong {
		m.log.Print("THE CONFIGURATION IS WRONG, so this machine joins no cluster:")
		indent(m.log.Printf, m.generation.Problem)
		m.log.Print("Fix it on the card or disk, or in the hypervisor that gave it, and start the machine again.")
		if len(m.config.SSHAuthorizedKeys) > 0 || m.config.Cairn.Password != "" {
			m.log.Print("Or log in, and see `cairnctl help config`.")
		}
	}
}

func orNone(s string) string {
	if s == "" {
		return "none"
	}
	return s
}
