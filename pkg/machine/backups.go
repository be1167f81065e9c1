package machine

import (
	"context"

	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/layout"
)

// sendBackups runs the schedule of cairn.backup until ctx ends. The machine's health does not depend on backups: one that fails
// must neither roll an upgrade back nor restart the machine.
func (m *Machine) sendBackups(ctx context.Context) {
	child := schedule.Child{Argv: []string{layout.Cairnctl, "backup", "send"}, Machine: *m.opt.Backups, Log: m.opt.Log}
	schedule.Scheduler{Machine: *m.opt.Backups, Send: child.Run, Settled: m.settled, Log: m.opt.Log}.Run(ctx)
}

// settled reports whether the machine has finished starting: its node is Ready, and no release is on trial.
func (m *Machine) settled() bool {
	if m.upgrades != nil {
		if trial, _ := m.upgrades.manager.Occupied(); trial {
			return false
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.node.Ready
}
