package upgrade

import (
	"cmp"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
)

// Reasons of orders that failed, beside those of package history.
const (
	reasonRefused   = "NotAllowed" // the machine must not go there: Message says why
	reasonAbandoned = "Abandoned"  // something else was wanted instead
)

// state is where the machine stands: what is on its disk, and what it does now. What the cluster is told and what is done
// next both follow from it, so a daemon that starts again goes on as before.
type state struct {
	running  Running
	zone     *time.Location
	slots    slot.State
	asked    *history.Request // by an operator, and not checked to the end
	open     *history.State   // the upgrade that was begun and has not ended
	openFor  string           // ID of the order that open answers, if the cluster has wanted it
	prepared string           // version that is whole in the inactive slot, and not armed
	problem  string           // of what this daemon tried last
	retry    time.Time        // not before that

	writing  bool // the inactive slot is being written, or read back
	percent  int
	draining bool
	leaving  bool // the restart was asked for

	seen    bool // the Node was seen
	order   *nodeupgrade.Wanted
	refused *nodeupgrade.State // how the order ended, if no attempt tells
	attempt *history.Attempt   // the last one for the order
}

// state reads the disk, and adds what the manager knows.
func (m *Manager) state() (state, error) {
	m.mu.Lock()
	s := state{
		running: m.o.Running, zone: cmp.Or(m.o.Zone, time.UTC),
		problem: m.auto.problem, retry: m.auto.retry, seen: m.node.seen, order: m.node.order, refused: m.node.refused,
		writing: m.job != nil && m.job.writes, percent: m.progress.Percent, draining: m.draining, leaving: m.leaving,
	}
	m.mu.Unlock()
	var err error
	if s.slots, err = m.o.Selector.Read(); err != nil {
		return s, err
	}
	if s.asked, err = m.o.request(); err != nil {
		return s, err
	}
	st, open, err := m.o.History.State()
	if err != nil {
		return s, err
	}
	if open {
		s.open = &st
		a, found, err := m.o.History.Attempt(st.Attempt)
		if err != nil {
			return s, err
		}
		if found {
			s.openFor = a.Order
			s.prepared = prepared(s.running, s.slots, st, a)
		}
	}
	if s.order == nil {
		return s, nil
	}
	all, err := m.o.History.Attempts()
	if i := slices.IndexFunc(all, func(a history.Attempt) bool { return a.Order == s.order.ID }); i >= 0 {
		s.attempt = &all[i]
	}
	return s, err
}

// inputs are what next decides by. alone says that the machine does not wait for a word of its cluster.
func (s state) inputs(settings config.Upgrade, alone bool) inputs {
	// Before the Node was seen nobody knows what the cluster wants. What it ordered before is not this machine's to finish.
	clusterMayRule := s.openFor != "" || settings.Auto && !alone
	ruled := s.order != nil || !s.seen && clusterMayRule
	in := inputs{
		now: time.Now(), settings: settings, zone: s.zone, ruled: ruled, orphan: s.orphan(),
		leaving: s.leaving || s.draining, prepared: s.prepared != "", retry: s.retry, asked: s.asked,
	}
	switch {
	case s.open == nil:
	case !s.open.WasArmed(s.slots):
		in.open = s.open
	case s.slots.Trial == s.running.Slot.Other() && !s.open.NoReboot: // the daemon ended between arming and the restart
		in.open, in.prepared, in.armed = s.open, true, true
	}
	if s.pending() {
		in.order = s.order
	}
	return in
}

// report is what the cluster is told, but for the time.
func (s state) report() nodeupgrade.State {
	t := nodeupgrade.State{Phase: nodeupgrade.Idle, Version: s.running.Version, Slot: s.running.Slot}
	if name := s.zone.String(); name != "UTC" {
		t.TimeZone = name
	}
	if s.order != nil {
		t.Order = s.order.ID
	}
	switch {
	case s.leaving:
		t.Phase = nodeupgrade.Restarting
	case s.slots.Trial == s.running.Slot:
		t.Phase = nodeupgrade.Trial
	case s.draining:
		t.Phase = nodeupgrade.Draining
	case s.running.rolledBack(s.slots): // the restart follows; the cluster must not take the release for done
		t.Phase = nodeupgrade.Restarting
	case s.writing:
		t.Phase, t.Percent = nodeupgrade.Preparing, s.percent
	case s.order != nil:
		s.answer(&t)
	case s.prepared != "":
		t.Phase = nodeupgrade.Prepared
	}
	return t
}

// answer says what came of the order while the machine does nothing about it.
func (s state) answer(t *nodeupgrade.State) {
	a := s.attempt
	switch {
	case s.order.Version == s.running.Version:
		t.Phase = nodeupgrade.Done
	case s.refused != nil:
		t.Phase, t.Reason, t.Message = nodeupgrade.Failed, s.refused.Reason, s.refused.Message
	case a != nil && (a.Verdict == history.RolledBack || a.Verdict == history.Abandoned):
		t.Phase, t.Reason, t.Message = nodeupgrade.Failed, a.Reason.Word(), a.Reason.String()
		if a.Reason == "" {
			t.Reason, t.Message = reasonAbandoned, a.Text
		} else if a.Text != "" {
			t.Message += ": " + a.Text
		}
	case s.prepared == s.order.Version:
		t.Phase, t.Message = nodeupgrade.Prepared, s.problem // why it does not restart
	default: // it will be begun, or tried again
		t.Phase, t.Message = nodeupgrade.Preparing, s.problem
	}
}

// orphan reports whether open is what the cluster has wanted and does not want any more.
func (s state) orphan() bool {
	wasOrdered := s.open != nil && s.openFor != ""
	if !wasOrdered || !s.seen {
		return false
	}
	return s.order == nil || s.order.Version != s.open.Version
}

// pending reports whether there is something to do about the order.
func (s state) pending() bool {
	if s.order == nil {
		return false
	}
	var t nodeupgrade.State
	s.answer(&t)
	switch t.Phase {
	case nodeupgrade.Done, nodeupgrade.Failed:
		return false
	case nodeupgrade.Prepared:
		return s.order.Step == nodeupgrade.Restart
	}
	return true
}
