package system

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/boot/supervise"
	"github.com/cairn-os/cairn/pkg/config/change"
	"github.com/cairn-os/cairn/pkg/linux/cgroup"
	"github.com/cairn-os/cairn/pkg/linux/power"
)

// handler answers the clients of the control socket.
type handler struct{ m *machine }

func (h handler) Status() status.Status {
	m := h.m
	m.mu.Lock()
	s := status.Status{
		Hostname: m.hostname, Release: status.Release(m.release), UptimeS: status.InSeconds(m.opt.Since()),
		Phases: slices.Clone(m.phases), Timeline: slices.Clone(m.marks), Watchdog: m.opt.Watchdog.Status(),
	}
	net, c, generation := m.network, m.config, m.generation
	m.mu.Unlock()
	if c != nil { // set before the socket listens
		s.Role, s.Server, s.Config = role(c), c.Cairn.Server(), &generation
	}
	s.Slot, s.Trial = m.slot.status()
	s.DataDisk, s.DataDiskFailed = m.data.errors.status(), m.data.errors.failed.Load()
	s.Addresses, s.Processes = net.addresses(), m.services.status()
	s.Interfaces, s.NTP = net.interfaces(), net.timeServers()
	s.Board, s.WrittenBytes = board("/"), cgroup.Written("/sys")
	return s
}

var errStarting = errors.New("the services are not started yet")

// supervised calls do with the supervisor once there is one.
func (h handler) supervised(do func(*supervise.Supervisor) error) error {
	if s := h.m.services.current(); s != nil {
		return do(s)
	}
	return errStarting
}

func (h handler) Start(name string) error {
	return h.supervised(func(s *supervise.Supervisor) error { return s.Start(name) })
}

func (h handler) Stop(name string) error {
	return h.supervised(func(s *supervise.Supervisor) error { return s.Stop(name) })
}

func (h handler) Restart(name string) error {
	return h.supervised(func(s *supervise.Supervisor) error { return s.Restart(name) })
}

func (h handler) Reboot() error {
	h.m.request(power.Reboot)
	return nil
}

func (h handler) PowerOff() error {
	h.m.request(power.PowerOff)
	return nil
}

func (h handler) Confirm() error {
	if err := h.m.slot.confirm(); err != nil {
		return err
	}
	h.m.finishMigration()
	return nil
}

func (h handler) Announce(text, mark string) {
	h.m.log.Print(text)
	if mark != "" {
		h.m.mark(mark)
	}
}

// mark adds the present moment to the timeline, once per name.
func (m *machine) mark(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.ContainsFunc(m.marks, func(k status.Mark) bool { return k.Name == name }) {
		m.marks = append(m.marks, status.Mark{Name: name, AtS: status.InSeconds(m.opt.Since())})
	}
}

// request asks the main loop to stop the node. It drops requests when several are waiting already.
func (m *machine) request(a power.Action) {
	select {
	case m.requests <- a:
	default:
	}
}

// wait is the main loop. It returns when somebody asks the node to stop, or when ctx ends.
func (m *machine) wait(ctx context.Context) power.Action {
	var tryEnds <-chan time.Time
	last := &lastNetwork{file: lastNetworkFile, logf: m.log.Printf, wanted: m.config}
	look := time.After(0)
	for {
		select {
		case <-look:
			look = watchNetwork(ctx, m, last)
		case try := <-m.reloads:
			before := m.config
			if tryEnds = reload(ctx, m, try); m.config != before {
				last.wanted, last.looks, look = m.config, 0, time.After(0)
			}
		case <-tryEnds:
			m.log.Print("nobody has confirmed the configuration on trial: the old one comes back")
			tried := m.config
			if tryEnds = reload(ctx, m, 0); m.config == tried || !change.Undone(tried, m.config) {
				return power.Reboot // only a boot brings the old state back
			}
			last.wanted, last.looks, look = m.config, 0, time.After(0)
		case <-ctx.Done():
			return power.None
		case a := <-m.requests:
			m.log.Printf("%v was requested", a)
			return a
		case sig := <-m.opt.Signals:
			if a := signalAction(sig, m.opt.Container); a != power.None {
				m.log.Printf("%v: %v", sig, a)
				return a
			}
		}
	}
}

// signalAction returns what a signal to PID 1 asks for. Ctrl-Alt-Del sends SIGINT, a failing power supply SIGPWR. SIGTERM
// stops a container; on a machine busybox's reboot sends it.
func signalAction(sig os.Signal, container bool) power.Action {
	switch sig {
	case unix.SIGINT:
		return power.Reboot
	case unix.SIGTERM:
		if container {
			return power.PowerOff
		}
		return power.Reboot
	case unix.SIGUSR2, unix.SIGPWR:
		return power.PowerOff
	}
	return power.None
}
