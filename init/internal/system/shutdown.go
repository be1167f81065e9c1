package system

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/power"
)

const (
	// answerTime is how long the node may take to say how long its pods need, and how much later than that it may be.
	answerTime = 5 * time.Second
	// samePress is the time in which a second request does not count: some machines report one press of the button twice.
	samePress = 2 * time.Second
)

// podGrace is how long pods that the kubelet did not end, and other processes, may take to end after SIGTERM.
const podGrace = 15 * time.Second

// killRounds is how often the rest is killed, and killWait how long each time may take.
const (
	killRounds = 3
	killWait   = 2 * time.Second
)

// shutdownLimit is longer than all phases of a shutdown may take. After it init no longer feeds the watchdog.
const shutdownLimit = 6 * time.Minute

// shutdown has the kubelet end the pods, while all services still run. Then it stops the services in the reverse order of their start,
// and what is left of the pods, and unmounts the file systems. It reports a step that fails and goes on with the next one. If a step
// hangs nevertheless, the watchdog ends it.
func (m *machine) shutdown(ctx context.Context, action power.Action) {
	m.slot.stopDeadline()
	m.log.Printf("shutting down: %v", action)
	if err := guard.Call(func() error { return m.endPods(ctx) }); err != nil {
		m.log.Print(err)
	}
	m.opt.Watchdog.EndAfter(shutdownLimit)
	runner := sequence.Runner{Logf: m.log.Printf}
	if _, err := runner.Run(context.WithoutCancel(ctx), m.shutdownPhases(action)); err != nil {
		m.log.Print(err)
	}
	m.log.Printf("the node is down: %v", action)
}

func (m *machine) shutdownPhases(action power.Action) []sequence.Phase {
	hardware := func() bool { return !m.opt.Container }
	onTrial := func() bool { return m.slot.current() != nil }
	return []sequence.Phase{
		{Name: "stop services", Policy: sequence.Report, Timeout: 90 * time.Second, Run: func(context.Context) error {
			m.services.stop()
			m.guestAgent.stop()
			return nil
		}},
		{Name: "hand data back", Policy: sequence.Report, Timeout: 10 * time.Second, Run: m.migration.handBack, RunWhen: onTrial},
		{Name: "stop pods", Policy: sequence.Report, Timeout: podGrace + 30*time.Second, Run: func(ctx context.Context) error {
			return processes{proc: "/proc", self: os.Getpid(), kill: unix.Kill, logf: m.log.Printf, grace: podGrace}.stop(ctx)
		}},
		{Name: "stop network", Policy: sequence.Report, Timeout: 10 * time.Second, Run: func(context.Context) error {
			m.network.stop()
			return nil
		}},
		{Name: "keep logs", Policy: sequence.Report, Timeout: keepTimeout, Run: func(ctx context.Context) error {
			if !m.canKeepLogs() {
				return nil
			}
			return m.keepLogs(ctx, action.String())
		}},
		{Name: "sync", Policy: sequence.Report, Timeout: 60 * time.Second, Run: func(context.Context) error {
			unix.Sync()
			return nil
		}},
		// After the sync, so that the services' last log lines are on the disk.
		{Name: "roll back", Policy: sequence.Report, Timeout: 30 * time.Second, RunWhen: m.slot.overdue, Run: m.slot.rollBack},
		{Name: "unmount", Policy: sequence.Report, Timeout: 60 * time.Second, RunWhen: hardware, Run: func(context.Context) error {
			err := mount.UnmountAll(m.log.Printf)
			unix.Sync()
			return err
		}},
		{Name: "watchdog", Policy: sequence.Report, Timeout: 10 * time.Second, RunWhen: hardware, Run: func(context.Context) error {
			if action == power.Reboot {
				return m.opt.Watchdog.BeforeRestart()
			}
			return m.opt.Watchdog.Disarm()
		}},
	}
}

// endPods has the kubelet end the pods as Kubernetes does: with preStop hooks and grace periods, critical pods last.
func (m *machine) endPods(ctx context.Context) error {
	if m.data.errors.failed.Load() {
		return nil // they cannot write any more
	}
	conn, err := net.DialTimeout("unix", layout.LogindSocket, answerTime)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // no kubelet has run
	}
	if err != nil {
		return fmt.Errorf("the kubelet does not run and cannot end the pods: %w", err)
	}
	return m.awaitPods(ctx, conn)
}

// awaitPods waits until the node has closed conn, which means that the pods have ended, or as long as they may take. A second request to
// stop the machine ends the wait, too.
func (m *machine) awaitPods(ctx context.Context, conn net.Conn) error {
	defer conn.Close()
	limit, err := announceShutdown(conn)
	if err != nil {
		return fmt.Errorf("ask the kubelet to end the pods: %w", err)
	}
	m.log.Printf("pods may take %v to end; ask again to stop the machine sooner", limit)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	guard.Go(m.log.Printf, "second request", func() error {
		for begin := time.Now(); m.wait(ctx) != power.None; {
			if time.Since(begin) > samePress {
				return conn.Close()
			}
		}
		return nil
	})
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("some pods have not ended: %w", err)
	}
	return nil
}

// announceShutdown tells the node that the machine goes down. It returns how long the pods may take, and sets conn's deadline to that.
func announceShutdown(conn net.Conn) (time.Duration, error) {
	if err := conn.SetDeadline(time.Now().Add(answerTime)); err != nil {
		return 0, err
	}
	if _, err := fmt.Fprintln(conn, "shutdown"); err != nil {
		return 0, err
	}
	var seconds int
	if _, err := fmt.Fscanln(conn, &seconds); err != nil {
		return 0, err
	}
	limit := time.Duration(seconds) * time.Second
	return limit, conn.SetDeadline(time.Now().Add(limit + answerTime))
}

// processes stops all processes but PID 1 and the kernel's threads.
type processes struct {
	proc  string // "/proc"
	self  int
	kill  func(pid int, sig unix.Signal) error
	logf  guard.Logf
	grace time.Duration
}

// process is one of them.
type process struct {
	pid  int
	name string
}

// stop sends SIGTERM to all processes, waits for the grace period, then kills and logs the rest.
func (p processes) stop(ctx context.Context) error {
	if err := p.signal(unix.SIGTERM, nil); err != nil {
		return err
	}
	left, err := p.wait(ctx, p.grace)
	if err != nil || len(left) == 0 {
		return err
	}
	told := map[int]bool{}
	// Several times: a process may fork between the list and the signal.
	for range killRounds {
		if err := p.signal(unix.SIGKILL, func(q process) {
			if !told[q.pid] {
				told[q.pid] = true
				p.logf("killing %s (pid %d), which did not end within %v", q.name, q.pid, p.grace)
			}
		}); err != nil {
			return err
		}
		if left, err = p.wait(ctx, killWait); err != nil || len(left) == 0 {
			return err
		}
	}
	return fmt.Errorf("%d processes cannot be killed, the first is %s (pid %d)", len(left), left[0].name, left[0].pid)
}

func (p processes) signal(sig unix.Signal, tell func(process)) error {
	all, err := p.list()
	if err != nil {
		return err
	}
	for _, q := range all {
		if tell != nil {
			tell(q)
		}
		if err := p.kill(q.pid, sig); err != nil && !errors.Is(err, unix.ESRCH) {
			p.logf("%v to %s (pid %d): %v", sig, q.name, q.pid, err)
		}
	}
	return nil
}

// wait returns when all processes have ended, or after atMost with those that are left. The kernel has no event for the end
// of the last process, so wait polls.
func (p processes) wait(ctx context.Context, atMost time.Duration) ([]process, error) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	end := time.NewTimer(atMost)
	defer end.Stop()
	for {
		left, err := p.list()
		if err != nil || len(left) == 0 {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return left, ctx.Err()
		case <-end.C:
			return left, nil
		case <-tick.C:
		}
	}
}

// list returns the running processes of user space.
func (p processes) list() ([]process, error) {
	entries, err := os.ReadDir(p.proc)
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	var all []process
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == p.self {
			continue
		}
		stat, err := os.ReadFile(filepath.Join(p.proc, e.Name(), "stat"))
		if err != nil {
			continue // ended meanwhile
		}
		if q, ok := parseStat(pid, stat); ok {
			all = append(all, q)
		}
	}
	return all, nil
}

// parseStat reads proc_pid_stat(5): "pid (name) state ppid pgrp session tty tpgid flags ...".
func parseStat(pid int, stat []byte) (process, bool) {
	const kernelThread = 0x00200000 // PF_KTHREAD
	open, shut := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	if open < 0 || shut < open {
		return process{}, false
	}
	fields := strings.Fields(string(stat[shut+1:]))
	if len(fields) < 7 || fields[0] == "Z" || fields[0] == "X" {
		return process{}, false
	}
	flags, err := strconv.ParseUint(fields[6], 10, 64)
	if err != nil || flags&kernelThread != 0 {
		return process{}, false
	}
	return process{pid, string(stat[open+1 : shut])}, true
}
