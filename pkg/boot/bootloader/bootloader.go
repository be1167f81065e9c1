// Package bootloader keeps the slot state (package slot) on CAIRN_SYS, where
// GRUB reads it and counts tries by images/grub.cfg.
//
// The state has two copies, a file of one sector each. A change replaces the
// older copy in place, so a power cut leaves the state before the change or the
// state after it:
//
//   - Arm, Confirm, RollBack: a half-written copy has no valid seal, and the
//     other copy counts.
//   - GRUB counts a try by overwriting a digit before it loads the kernel. If that
//     copy is torn, the state before Arm counts and the confirmed slot boots.
//   - Arm writes the watchdog's steps and clears the report before it writes the
//     state. As long as nothing is on trial, GRUB looks at neither.
//   - WriteReport: the report before, the new one, or none.
package bootloader

import (
	"fmt"

	"github.com/cairn-os/cairn/pkg/boot/slot"
)

// Store keeps a machine's slot state.
//
// A trial goes like this: the confirmed slot calls Arm and restarts. The trial
// slot calls WriteReport while it boots, then Confirm. If it does not, either slot
// calls RollBack. GRUB starts the trial slot as long as tries are left; a
// machine that comes up in its confirmed slot with tries left has a trial slot
// that GRUB refused.
//
// A method that returns nil has read back what it wrote. If the state forbids a
// change, the method writes nothing and returns slot.ErrOnTrial, slot.ErrNoTrial
// or slot.ErrNotTrial. Goroutines and processes may use the same CAIRN_SYS: a lock
// on it makes each call atomic. A call waits at most a few seconds for the lock, so a
// process that hangs cannot keep init from rolling back.
type Store struct {
	// Watchdog returns the steps by which GRUB arms the hardware watchdog before
	// it starts a slot on trial (package recipe), or "" for none. Arm calls it;
	// if it is nil, Arm keeps the steps that are there.
	Watchdog func() string

	copies copies
}

// New returns the store on disk: Dir on a node.
func New(disk Disk) *Store { return &Store{copies: copies{disk}} }

// Read returns the state that counts. If neither copy is valid, the error is
// slot.ErrInvalid; GRUB then boots slot a, and Repair makes that the confirmed slot.
func (s *Store) Read() (state slot.State, err error) {
	err = s.copies.disk.Do(false, func() error {
		state, _, err = s.copies.read()
		return err
	})
	return state, err
}

// change writes the state that transition returns. It calls before, if any, first.
func (s *Store) change(before func() error, transition func(slot.State) (slot.State, error)) (state slot.State, err error) {
	err = s.copies.disk.Do(true, func() error {
		if state, _, err = s.copies.read(); err != nil {
			return err
		}
		if state, err = transition(state); err != nil {
			return err
		}
		if before != nil {
			if err := before(); err != nil {
				return err
			}
		}
		return s.copies.write(state)
	})
	return state, err
}

// Arm puts a slot on trial for the next tries boots, and clears the report of the
// trial before.
func (s *Store) Arm(trial slot.Slot, tries int) (slot.State, error) {
	return s.change(s.prepare, func(now slot.State) (slot.State, error) { return now.Arm(trial, tries) })
}

// prepare clears the report and writes the watchdog's steps. It creates missing
// files, so that a trial boot never has to change the folder.
func (s *Store) prepare() error {
	empty, err := slot.EncodeBlock(slot.Size)
	if err == nil {
		err = s.copies.put(Trial, empty)
	}
	if err != nil {
		return fmt.Errorf("clear the report: %w", err)
	}
	if s.Watchdog == nil {
		return nil
	}
	var vars []slot.Variable
	if steps := s.Watchdog(); steps != "" {
		vars = append(vars, slot.Variable{Name: "watchdog", Value: steps})
	}
	data, err := slot.EncodeBlock(slot.Size, vars...)
	if err == nil {
		err = s.copies.put(Watchdog, data)
	}
	if err != nil {
		return fmt.Errorf("write the watchdog's steps: %w", err)
	}
	return nil
}

// Confirm makes the slot on trial, which must be the running one, the confirmed slot.
func (s *Store) Confirm(running slot.Slot) (slot.State, error) {
	return s.change(nil, func(now slot.State) (slot.State, error) { return now.Confirm(running) })
}

// Adopt makes the running slot the confirmed one. It is for a machine whose
// confirmed slot is damaged, so that GRUB started the other slot.
func (s *Store) Adopt(running slot.Slot) (slot.State, error) {
	return s.change(nil, func(now slot.State) (slot.State, error) { return now.Adopt(running) })
}

// RollBack ends the trial. The confirmed slot stays.
func (s *Store) RollBack() (slot.State, error) { return s.change(nil, slot.State.RollBack) }

// Repair replaces damaged copies, so that one more damage does no harm. If neither
// copy is valid, the running slot becomes the confirmed one. Call it at every
// boot: it writes nothing if both copies are valid.
func (s *Store) Repair(running slot.Slot) (slot.State, error) {
	var damaged bool
	look := func() (err error) {
		damaged, err = s.copies.damaged()
		return err
	}
	if err := s.copies.disk.Do(false, look); err != nil {
		return slot.State{}, err
	}
	if damaged {
		if err := s.copies.disk.Do(true, func() error { return s.copies.heal(running) }); err != nil {
			return slot.State{}, err
		}
	}
	return s.Read()
}

// Report returns what the last trial boot wrote about itself. If there is none,
// the error is slot.ErrNoReport. See slot.Report.Of.
func (s *Store) Report() (report slot.Report, err error) {
	err = s.copies.disk.Do(false, func() error {
		data, err := s.copies.disk.Read(Trial)
		if err == nil {
			report, err = slot.DecodeReport(data)
		}
		return err
	})
	if err != nil {
		return slot.Report{}, fmt.Errorf("read the report: %w", err)
	}
	return report, nil
}

// WriteReport replaces the report. If a power cut interrupts it, there is none.
func (s *Store) WriteReport(report slot.Report) error {
	data, err := report.Encode()
	if err == nil {
		err = s.copies.disk.Do(true, func() error { return s.copies.put(Trial, data) })
	}
	if err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}
