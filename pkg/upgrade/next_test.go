package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func TestAfterRestart(t *testing.T) {
	attempt := history.Attempt{ID: "000007-1.1.0", To: release.Info{Version: "1.1.0"}, Slot: slot.B, Armed: time.Unix(1_800_000_000, 0)}
	state := history.State{Attempt: attempt.ID, Version: "1.1.0", Slot: slot.B, Step: history.StepDrain, Sequence: 5}
	trial := func(tries int) slot.State { return slot.State{Seq: 5, Confirmed: slot.A, Trial: slot.B, Tries: tries} }
	rolledBack := slot.State{Seq: 6, Confirmed: slot.A, Trial: slot.None}
	report := func(tries int, stage slot.Stage, phase, text string) *slot.Report {
		return &slot.Report{Seq: 5, Slot: slot.B, Tries: tries, Stage: stage, Phase: phase, Error: text}
	}
	judged := attempt
	judged.Verdict = history.RolledBack
	unarmed := state
	unarmed.Sequence = 0
	for _, tt := range []struct {
		name    string
		attempt history.Attempt
		state   history.State
		signs   signs
		do      action
		verdict history.Verdict
		reason  history.Reason
		boots   int
		text    string
	}{
		{"on trial", attempt, state, signs{running: slot.B, slots: trial(2)}, doJudge, "", "", 0, ""},
		{"on trial, judged, power cut before the rollback", judged, state, signs{running: slot.B, slots: trial(1)}, doGoBack, "", "", 0, ""},
		{"being written", attempt, unarmed, signs{running: slot.A, slots: slot.State{Seq: 4, Confirmed: slot.A, Trial: slot.None}}, doNothing, "", "", 0, ""},
		{"about to be armed", attempt, state, signs{running: slot.A, slots: slot.State{Seq: 4, Confirmed: slot.A, Trial: slot.None}}, doNothing, "", "", 0, ""},
		{"armed, not started", attempt, state, signs{running: slot.A, slots: trial(3)}, doWait, "", "", 0, ""},
		{"armed in an earlier boot, and the selector cannot count", attempt, state, signs{running: slot.A, boot: "later", slots: trial(3)},
			doRollBack, history.RolledBack, history.Refused, 0, "not started"},
		{"confirmed, power cut before it was noted", attempt, state, signs{running: slot.B, slots: slot.State{Seq: 6, Confirmed: slot.B, Trial: slot.None}},
			doClose, history.Confirmed, "", 1, "confirmed"},
		{"confirmed, went back by hand in the selector's fallback", attempt, state, signs{running: slot.A, slots: slot.State{Seq: 6, Confirmed: slot.B, Trial: slot.None}},
			doClose, history.Confirmed, "", 1, "confirmed"},
		{"refused by the selector", attempt, state, signs{running: slot.A, slots: trial(2)}, doRollBack, history.RolledBack, history.Refused, 1, "not started"},
		{"panic thrice", attempt, state, signs{running: slot.A, slots: trial(0), panic: "Kernel panic - not syncing: no init"},
			doRollBack, history.RolledBack, history.Panic, 3, "no init"},
		{"panic after init ended", attempt, state, signs{running: slot.A, slots: trial(0), panic: "Attempted to kill init", report: report(0, slot.StageSystem, "", "")},
			doRollBack, history.RolledBack, history.Panic, 3, "kill init"},
		{"hang", attempt, state, signs{running: slot.A, slots: trial(0), watchdog: true, report: report(0, slot.StageServices, "", "")},
			doRollBack, history.RolledBack, history.Hang, 3, "started its services"},
		{"hang before init", attempt, state, signs{running: slot.A, slots: trial(0), watchdog: true}, doRollBack, history.RolledBack, history.Hang, 3, "no boot of the trial said anything"},
		{"silent", attempt, state, signs{running: slot.A, slots: trial(0)}, doRollBack, history.RolledBack, history.Silent, 3, "no boot of the trial said anything"},
		{"only the first boot spoke", attempt, state, signs{running: slot.A, slots: trial(0), report: report(2, slot.StageServices, "", "")},
			doRollBack, history.RolledBack, history.Silent, 3, "the last one said nothing"},
		{"verity", attempt, state, signs{running: slot.A, slots: trial(0), report: report(0, slot.StageEarly, "verity", "CAIRN_ROOT_B: hash mismatch")},
			doRollBack, history.RolledBack, history.Phase, 3, "phase verity: CAIRN_ROOT_B: hash mismatch"},
		{"the phase's word counts more than a reset by the watchdog", attempt, state,
			signs{running: slot.A, slots: trial(0), watchdog: true, report: report(0, slot.StageSystem, "data", "e2fsck")},
			doRollBack, history.RolledBack, history.Phase, 3, "data"},
		{"power cuts", attempt, state, signs{running: slot.A, slots: trial(0), report: report(0, slot.StageServices, "", "")},
			doRollBack, history.RolledBack, history.Interrupted, 3, "started its services"},
		{"deadline, init rolled back", attempt, state, signs{running: slot.A, slots: rolledBack, report: report(2, slot.StageServices, "cairnd", "exit status 1")},
			doClose, history.RolledBack, history.Cairnd, 1, "exit status 1"},
		{"deadline, without a word of cairnd", attempt, state, signs{running: slot.A, slots: rolledBack, report: report(2, slot.StageServices, "", "")},
			doClose, history.RolledBack, history.Cairnd, 1, "started its services"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.signs.tries = 3
			do, end := afterRestart(tt.attempt, tt.state, tt.signs)
			if do != tt.do {
				t.Fatalf("%q; want %q", do, tt.do)
			}
			got := history.End{Verdict: end.Verdict, Reason: end.Reason, Boots: end.Boots}
			if diff := cmp.Diff(history.End{Verdict: tt.verdict, Reason: tt.reason, Boots: tt.boots}, got); diff != "" {
				t.Errorf("end (-want +got):\n%s", diff)
			}
			if !strings.Contains(end.Text, tt.text) {
				t.Errorf("text %q; want it to hold %q", end.Text, tt.text)
			}
		})
	}
}

func TestNext(t *testing.T) {
	now := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC) // a Sunday
	night := time.Date(2026, 11, 23, 2, 0, 0, 0, time.UTC)
	auto := config.Upgrade{Source: "file:///mnt", Auto: true, Window: config.Window{Start: "02:00", DurationText: "3h"}}
	manual := auto
	manual.Auto = false
	wanted := &nodeupgrade.Wanted{Step: nodeupgrade.Restart}
	in := func(d time.Duration) time.Time { return now.Add(d) }
	for _, tt := range []struct {
		name string
		s    inputs
		do   action
		at   time.Time
	}{
		{"nothing to do", inputs{settings: manual}, doNothing, time.Time{}},
		{"an order, outside the window, just started", inputs{settings: auto, order: wanted, ruled: true, calm: in(time.Minute)}, doOrder, now},
		{"an order that failed", inputs{settings: auto, order: wanted, ruled: true, retry: in(time.Hour)}, doOrder, in(time.Hour)},
		{"ordered, interrupted, and not wanted now", inputs{settings: manual, open: &history.State{}, orphan: true, calm: in(time.Minute)}, doGiveUp, now},
		{"ordered, prepared, and not wanted now", inputs{settings: manual, open: &history.State{Hold: true}, prepared: true, orphan: true}, doNothing, time.Time{}},
		{"ordered, armed, and not wanted now", inputs{settings: manual, open: &history.State{Hold: true}, prepared: true, armed: true, orphan: true}, doGiveUp, now},
		{"an answered order", inputs{settings: auto, ruled: true, open: &history.State{Hold: true}, prepared: true}, doNothing, time.Time{}},
		{"interrupted", inputs{settings: manual, open: &history.State{}, calm: in(time.Minute)}, doResume, in(time.Minute)},
		{"interrupted, and failed since", inputs{settings: manual, open: &history.State{}, retry: in(time.Hour)}, doResume, in(time.Hour)},
		{"prepared by an operator", inputs{settings: manual, open: &history.State{Hold: true}, prepared: true}, doNothing, time.Time{}},
		{"gone on with, restart in the window", inputs{settings: manual, open: &history.State{}, prepared: true}, doRestart, night},
		{"the window of its time zone", inputs{settings: manual, zone: time.FixedZone("JST", 9*3600), open: &history.State{}, prepared: true},
			doRestart, night.Add(-9 * time.Hour)},
		{"follow the channel at any time", inputs{settings: auto}, doPrepare, now},
		{"prepared, a look before the window", inputs{settings: auto, open: &history.State{}, prepared: true, look: in(time.Hour)}, doPrepare, in(time.Hour)},
		{"prepared, the window before a look", inputs{settings: auto, open: &history.State{}, prepared: true, look: in(24 * time.Hour)}, doRestart, night},
		{"restarting", inputs{settings: auto, order: wanted, leaving: true}, doNothing, time.Time{}},
	} {
		if tt.s.now = now; tt.s.zone == nil {
			tt.s.zone = time.UTC
		}
		if do, at := tt.s.next(); do != tt.do || !at.Equal(tt.at) {
			t.Errorf("%s: %s at %s; want %s at %s", tt.name, do, at, tt.do, tt.at)
		}
	}
}
