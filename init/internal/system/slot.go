package system

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/cairn-os/cairn/init/internal/emergency"
	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/init/internal/trial"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
)

// judge is the process that confirms a slot on trial.
const judge = "cairnd"

var (
	errOverdue      = errors.New("the deadline of the trial has passed")
	errNotConfirmed = errors.New("the slot state on the disk does not say that the running slot is confirmed")
)

// runningSlot knows how far the running slot is trusted. A slot on trial must be confirmed by a deadline, which counts from
// power-on and covers the boot as well. After the deadline the node goes back to the old version.
type runningSlot struct {
	log   *log.Logger
	since func() time.Duration // time since power-on
	// processes returns the supervised processes, nil before they are started.
	processes func() []status.Process
	// restart ends the boot, or takes the node down.
	restart func(cause error)
	// otherOnTrial says that GRUB has started this slot although the other one is on trial. begin sets it.
	otherOnTrial bool

	mu       sync.Mutex // guards what follows
	slot     status.Slot
	trial    *trial.Trial  // nil: the slot is not on trial, or was confirmed since
	deadline time.Duration // of the trial, since power-on
	timer    *time.Timer   // for the deadline; nil until there is a trial
	expired  bool          // the deadline has passed: shutdown must roll back
}

// begin reads from the slot state whether the running slot is on trial, and starts the deadline if it is.
func (s *runningSlot) begin(open trial.Open) {
	s.mu.Lock()
	running := slot.Slot(s.slot.Name)
	s.mu.Unlock()
	t, state, err := trial.Begin(open, running, s.log.Printf)
	s.mu.Lock()
	s.trial, s.otherOnTrial = t, err == nil && state.Trial == running.Other()
	switch {
	case err != nil:
		s.log.Printf("read the slot state: %v", err)
	case t != nil:
		s.slot.State = status.SlotTrial
	case state.Confirmed == running:
		s.slot.State = status.SlotConfirmed
	default: // GRUB found the confirmed slot damaged. The state stays SlotUnknown.
		s.log.Printf("slot %s was started though it is neither confirmed nor on trial: %s", running, state)
	}
	s.mu.Unlock()
	if t != nil {
		t.Reached(slot.StageSystem)
		s.setDeadline(config.DefaultDeadline)
	}
}

func (s *runningSlot) setLive(live bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slot.Live = live
}

// setDeadline sets or moves the deadline of the trial, if there is one.
func (s *runningSlot) setDeadline(at time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trial == nil || s.expired {
		return
	}
	if s.timer != nil {
		s.timer.Stop()
	}
	s.deadline = at
	s.timer = time.AfterFunc(max(0, at-s.since()), func() {
		if err := guard.Call(func() error { s.expire(at); return nil }); err != nil {
			s.log.Print(err)
			s.goBack() // a bug in the report must not keep the old version from coming back
		}
	})
}

// stopDeadline keeps the deadline from passing. If it has passed, that stays so.
func (s *runningSlot) stopDeadline() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timer != nil {
		s.timer.Stop()
	}
}

// expire runs at the deadline. Unless the slot is confirmed by now, it writes the reason to the trial's report and goes back
// to the old version.
func (s *runningSlot) expire(at time.Duration) {
	if err := s.confirm(); err == nil {
		return // cairnd confirmed the slot and died before it could tell init
	} else if !errors.Is(err, errNotConfirmed) {
		s.log.Print(err)
	}
	s.mu.Lock()
	moved := s.deadline != at
	s.mu.Unlock()
	if moved {
		return // while this call waited for the lock
	}
	if all := s.processes(); all == nil {
		s.log.Printf("%v (%v) and this version has not even started its services: rolling back", errOverdue, at)
	} else {
		why := noVerdict(all, at)
		s.log.Printf("%v (%v) and nobody confirmed this version: rolling back; %s: %v", errOverdue, at, judge, why)
		s.current().Failed(judge, why)
	}
	s.goBack()
}

// goBack restarts the node. The shutdown rolls back.
func (s *runningSlot) goBack() {
	s.mu.Lock()
	s.expired = true
	s.mu.Unlock()
	s.restart(errOverdue)
}

// noVerdict says why cairnd did not confirm the slot. The report is short, so the last exit comes first.
func noVerdict(all []status.Process, at time.Duration) error {
	for _, p := range all {
		if p.Name != judge {
			continue
		}
		text := fmt.Sprintf("no health result by the deadline of %v; it is %s", at, p.State)
		if p.Message != "" {
			text += ": " + p.Message
		}
		if p.LastExit != "" {
			text = fmt.Sprintf("%s, restarted %d times; %s", p.LastExit, p.Restarts, text)
		}
		return errors.New(text)
	}
	return fmt.Errorf("no health result by the deadline of %v; it is not among the services", at)
}

// confirm ends the trial if the slot state on the disk says that the running slot is confirmed. Otherwise it returns
// errNotConfirmed.
func (s *runningSlot) confirm() error {
	s.mu.Lock()
	t, name := s.trial, s.slot.Name
	s.mu.Unlock()
	if t == nil {
		return nil
	}
	switch confirmed, err := t.Confirmed(); {
	case err != nil:
		return fmt.Errorf("confirm slot %s: %w", name, err)
	case !confirmed:
		return fmt.Errorf("confirm slot %s: %w", name, errNotConfirmed)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trial == nil {
		return nil // by another call
	}
	if s.expired {
		return fmt.Errorf("confirm slot %s: %w", name, errOverdue)
	}
	s.timer.Stop()
	s.trial, s.slot.State = nil, status.SlotConfirmed
	s.log.Printf("slot %s is confirmed", name)
	return nil
}

// interrupted adds to the error of a phase that the deadline ended it.
func interrupted(err error) error {
	if failed := (*sequence.Error)(nil); errors.As(err, &failed) {
		late := *failed
		late.Err = fmt.Errorf("%w: %w", errOverdue, failed.Err)
		return &late
	}
	return fmt.Errorf("%w: %w", errOverdue, err)
}

// failed writes the error that ended the boot to the trial's report. It returns the error for the emergency screen.
func (s *runningSlot) failed(err error) error {
	t := s.current()
	if t == nil {
		return err
	}
	t.Failed("", err)
	return emergency.OnTrial{Err: err, TriesLeft: t.TriesLeft()}
}

// rollBack makes the confirmed slot boot next. If that fails, GRUB starts the slot on trial until it has no tries left.
func (s *runningSlot) rollBack(context.Context) error { return s.current().RollBack() }

// current returns the trial, or nil.
func (s *runningSlot) current() *trial.Trial {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trial
}

// overdue reports whether the trial's deadline has passed.
func (s *runningSlot) overdue() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.expired
}

// status returns the slot and its trial, which is nil if there is none.
func (s *runningSlot) status() (status.Slot, *status.Trial) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trial == nil {
		return s.slot, nil
	}
	return s.slot, &status.Trial{TriesLeft: s.trial.TriesLeft(), DeadlineS: status.InSeconds(s.deadline)}
}
