package machine

import (
	"context"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/boot/supervise"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/machine/healthwatch"
	"github.com/cairn-os/cairn/pkg/upgrade/health"
)

// healthFile outlives a restart for the machine's health.
const healthFile = layout.StateDir + "/health.json"

// watched is the machine as package healthwatch sees it.
type watched struct {
	*upgrades
	judge *health.Judge
}

// newHealthWatch prepares the watch over a confirmed release.
func (u *upgrades) newHealthWatch() (*healthwatch.Watcher, error) {
	judge, err := u.newJudge(nil, nil)
	if err != nil {
		return nil, err
	}
	return healthwatch.New(healthwatch.Options{
		Path: healthFile, Policy: health.DefaultPolicy(u.opt.Node), Machine: watched{u, judge}, Log: u.opt.Log,
	})
}

// Look implements healthwatch.Machine.
func (w watched) Look(ctx context.Context) []health.Check {
	checks := w.judge.Look(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.looked = time.Now()
	return checks
}

// healthSeen is the machine's health with the age of the last look; nil if nobody looks.
func (u *upgrades) healthSeen() *status.Health {
	seen := u.health.Status()
	if seen == nil {
		return nil
	}
	h := *seen
	u.mu.Lock()
	defer u.mu.Unlock()
	h.AgeS = status.InSeconds(time.Since(u.looked))
	return &h
}

// Restart implements healthwatch.Machine.
func (w watched) Restart(ctx context.Context, why string) error { return w.manager.Restart(ctx, why) }

// Duty implements healthwatch.Machine.
func (w watched) Duty(ctx context.Context) healthwatch.Duty {
	trial, busy := w.manager.Occupied()
	st, err := w.init.Status(ctx)
	return duty(trial, busy || err != nil, st.Processes)
}

// duty is what may be done for the machine's health. A machine on which an operator has stopped a process is not restarted:
// that would start the process.
func duty(trial, busy bool, processes []status.Process) healthwatch.Duty {
	stopped := func(p status.Process) bool { return p.State == string(supervise.Stopped) }
	switch {
	case trial:
		return healthwatch.Off
	case busy || slices.ContainsFunc(processes, stopped):
		return healthwatch.Watch
	}
	return healthwatch.Full
}

// Uptime implements healthwatch.Machine.
func (u *upgrades) Uptime() time.Duration { return u.uptime(context.Background()).Duration() }
