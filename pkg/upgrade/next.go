package upgrade

import (
	"fmt"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
)

// action is what this daemon does next by itself. Two functions choose it: afterRestart once, when the machine has started,
// and next ever after. Both only look at their arguments.
type action string

const (
	doNothing action = "nothing"

	// After a restart, about the upgrade that was begun before.
	doWait     action = "wait"      // it is armed, and the next boot tries it
	doJudge    action = "judge"     // it is on trial in this boot
	doClose    action = "close"     // it has ended: keep how
	doRollBack action = "roll back" // it has ended, and the boot selector must be told
	doGoBack   action = "go back"   // its release runs and was found unhealthy: roll back and restart

	doOrder   action = "order"   // do what the cluster has ordered
	doRepeat  action = "repeat"  // an operator's request whose check was interrupted
	doResume  action = "resume"  // the upgrade that was interrupted
	doGiveUp  action = "give up" // the upgrade: the cluster wanted it, and does not any more
	doPrepare action = "prepare" // what is new in the channel
	doRestart action = "restart" // arm what is prepared, and restart
)

// inputs are what next decides by.
type inputs struct {
	now      time.Time
	settings config.Upgrade
	zone     *time.Location      // of the window
	order    *nodeupgrade.Wanted // that is not answered yet
	ruled    bool                // there is an order, answered or not: the cluster decides instead of channel and window
	leaving  bool                // the restart was asked for
	asked    *history.Request    // an operator's upgrade whose check was interrupted
	open     *history.State      // an upgrade that was begun, and did not come to the restart
	orphan   bool                // the cluster has ordered open, and does not want it now
	armed    bool                // the next start tries open
	prepared bool                // the slot is whole: only arming and the restart are left
	calm     time.Time           // when a machine that has started is done with other things
	retry    time.Time           // after a failure
	look     time.Time           // when to look at the channel
}

// next returns what to do, and when. The window is for restarts: what comes before is done at any time.
func (in inputs) next() (action, time.Time) {
	if in.leaving {
		return doNothing, time.Time{}
	}
	if in.order != nil {
		return doOrder, latest(in.now, in.retry)
	}
	ready := latest(in.now, in.calm, in.retry)
	unwanted := in.open != nil && in.orphan
	if unwanted && (in.armed || !in.prepared) {
		return doGiveUp, latest(in.now, in.retry)
	}
	if in.asked != nil && !in.armed {
		return doRepeat, ready
	}
	if in.open != nil && !in.prepared {
		return doResume, ready
	}
	if in.ruled {
		return doNothing, time.Time{}
	}
	do, at := doNothing, time.Time{}
	if in.settings.Auto && in.settings.Source != "" {
		do, at = doPrepare, latest(ready, in.look)
	}
	if in.prepared && (!in.open.Hold || in.open.NoReboot) {
		if opens := latest(ready, in.settings.Window.Next(in.now, in.zone)); do == doNothing || !opens.After(at) {
			do, at = doRestart, opens
		}
	}
	return do, at
}

func latest(times ...time.Time) time.Time {
	last := times[0]
	for _, t := range times[1:] {
		if t.After(last) {
			last = t
		}
	}
	return last
}

// signs are what earlier boots left when the machine comes up.
type signs struct {
	running  slot.Slot
	boot     string       // ID of this boot
	slots    slot.State   // of the boot selector
	tries    int          // that the slot was armed with
	report   *slot.Report // of the last trial boot; nil: there is none
	panic    string       // first line of the newest kernel crash since the arming; "" without one
	watchdog bool         // the hardware watchdog caused this start
	again    bool         // an earlier trial of this version was interrupted
}

// afterRestart returns what to do about the attempt a, whose state is st, and how it ended if it has.
func afterRestart(a history.Attempt, st history.State, s signs) (action, history.End) {
	switch {
	case s.slots.Trial == a.Slot && s.running == a.Slot:
		if a.Verdict == history.RolledBack {
			return doGoBack, history.End{}
		}
		return doJudge, history.End{}
	case !st.WasArmed(s.slots):
		return doNothing, history.End{}
	case s.slots.Trial == slot.None && s.slots.Confirmed == a.Slot:
		return doClose, history.End{Verdict: history.Confirmed, Text: "confirmed", Boots: max(a.Boots, 1), Evidence: a.Evidence}
	case s.slots.Trial == slot.None:
		return doClose, s.end(a) // init rolled back at the deadline
	case s.slots.Tries == s.tries && st.Boot == s.boot:
		return doWait, history.End{}
	case s.slots.Tries == 0:
		return doRollBack, s.end(a)
	}
	// The selector would have started the slot, had it found it whole.
	return doRollBack, history.End{
		Verdict: history.RolledBack, Reason: history.Refused, Boots: s.boots(a),
		Text: fmt.Sprintf("slot %s was not started though it had tries left", a.Slot),
	}
}

// boots is how often the slot was started, as far as is known.
func (s signs) boots(a history.Attempt) int {
	if s.slots.Trial == a.Slot {
		return max(a.Boots, s.tries-s.slots.Tries)
	}
	return max(a.Boots, 1)
}

// end says why a trial has failed. The release's own report counts most, then what its kernel left, then the watchdog.
// Without any of these the release never started init, or the power was cut. A crash looks like a power cut where the
// firmware clears the memory or the kernel keeps no log, so the second such trial puts a version into quarantine.
func (s signs) end(a history.Attempt) history.End {
	e := history.End{Verdict: history.RolledBack, Boots: s.boots(a), Evidence: a.Evidence}
	reported := s.report != nil && s.report.Slot == a.Slot
	last := reported && (s.slots.Trial == slot.None || s.report.Last(s.slots))
	switch {
	case last && s.report.Phase == "cairnd":
		e.Reason, e.Text = history.Cairnd, s.report.Error
	case last && s.report.Phase != "":
		e.Reason, e.Text = history.Phase, fmt.Sprintf("phase %s: %s", s.report.Phase, s.report.Error)
	case s.panic != "":
		e.Reason, e.Text = history.Panic, s.panic
	case s.watchdog:
		e.Reason, e.Text = history.Hang, s.reached(last)
	case !last:
		e.Reason, e.Text = history.Silent, s.reached(last)
	case s.slots.Trial == slot.None:
		e.Reason, e.Text = history.Cairnd, s.report.String()
	case s.again:
		e.Reason, e.Text = history.Restarts, s.report.String()
	default:
		e.Reason, e.Text = history.Interrupted, s.report.String()
	}
	return e
}

// reached says how far the last boot of the trial came.
func (s signs) reached(last bool) string {
	switch {
	case last:
		return s.report.String()
	case s.report != nil:
		return "an earlier boot of the trial said: " + s.report.String() + "; the last one said nothing"
	}
	return "no boot of the trial said anything"
}
