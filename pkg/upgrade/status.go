package upgrade

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/upgrade/health"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Status is where the machine stands. Its JSON field names are stable: fields may be added, never renamed.
type Status struct {
	Running    release.Info         `json:"running"`
	Slot       slot.Slot            `json:"slot"`                  // that runs
	Confirmed  slot.Slot            `json:"confirmed,omitempty"`   // that starts when nothing is on trial
	Trial      slot.Slot            `json:"trial,omitempty"`       // that is on trial, or will be at the next start
	TriesLeft  int                  `json:"tries_left,omitempty"`  // of it, after this one
	Stray      bool                 `json:"stray,omitempty"`       // Slot runs because Confirmed is damaged
	RolledBack bool                 `json:"rolled_back,omitempty"` // Slot has failed its trial, and the restart into Confirmed follows
	Doing      string               `json:"doing,omitempty"`       // what is done now
	Progress   *Progress            `json:"progress,omitempty"`    // of an upgrade
	Judging    *health.Progress     `json:"judging,omitempty"`     // of the running release, on trial
	Requested  *history.Request     `json:"requested,omitempty"`   // an operator's upgrade that is checked, or waits for that
	Open       *history.State       `json:"open,omitempty"`        // the upgrade that is under way, or waits to be resumed
	Last       *history.Attempt     `json:"last,omitempty"`        // the last one, open or not
	Held       []history.Quarantine `json:"quarantine"`
	Order      *nodeupgrade.Wanted  `json:"order,omitempty"` // what the cluster wants of this machine
	Problem    string               `json:"problem,omitempty"`
}

// Status returns where the machine stands: all that can be read, and an error for the rest.
func (m *Manager) Status() (Status, error) {
	m.mu.Lock()
	s := Status{
		Running: m.o.Running.Info, Slot: m.o.Running.Slot, Order: m.node.order, Judging: m.trial.progress, Held: []history.Quarantine{},
		Problem: cmp.Or(m.auto.problem, m.refusal),
	}
	if m.job != nil {
		s.Doing = m.job.what
	}
	if m.progress.Step != "" {
		p := m.progress
		s.Progress = &p
	}
	m.mu.Unlock()
	var problems [5]error
	var now slot.State
	if now, problems[0] = m.o.Selector.Read(); problems[0] == nil {
		s.Confirmed, s.TriesLeft = now.Confirmed, now.Tries
		s.Stray = m.o.Running.Stray && now.Confirmed != s.Slot
		s.RolledBack = m.o.Running.rolledBack(now)
		if now.Trial != slot.None {
			s.Trial = now.Trial
		}
	}
	st, open, err := m.o.History.State()
	if problems[1] = err; open {
		s.Open = &st
	}
	all, err := m.o.History.Attempts()
	if problems[2] = err; len(all) > 0 {
		s.Last = &all[0]
	}
	held, err := m.o.History.Quarantined()
	problems[3] = err
	s.Held = append(s.Held, held...)
	if s.Requested, problems[4] = m.o.request(); s.Requested != nil {
		s.Requested.Source = "" // it may hold a password
	}
	return s, errors.Join(problems[:]...)
}

// Standing says for a person how far the running release is trusted.
func (s Status) Standing() string {
	switch {
	case s.Trial == s.Slot:
		return fmt.Sprintf("on trial, %d more tries", s.TriesLeft)
	case s.Confirmed == s.Slot:
		return "confirmed"
	case s.Stray:
		return fmt.Sprintf("in place of slot %s, which is damaged: the next upgrade writes it anew", s.Confirmed)
	case s.RolledBack:
		return fmt.Sprintf("rolled back: the machine restarts into slot %s", s.Confirmed)
	}
	return "the boot selector's state is not known"
}
