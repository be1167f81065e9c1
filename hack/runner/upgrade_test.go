package runner

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

// upgradeStatus is what a machine says of its upgrades.
type upgradeStatus = upgrade.Status

func askUpgrades(ctx context.Context, m host) (upgradeStatus, error) {
	var st upgradeStatus
	out, err := m.Run(ctx, "cairnctl upgrade status --output json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &st)
	}
	if err != nil {
		return st, fmt.Errorf("cairnctl upgrade status: %w: %s", err, out)
	}
	return st, nil
}

// awaitUpgrades asks a machine, which may be restarting, until cond says nil.
func awaitUpgrades(t *testing.T, m host, what string, cond func(upgradeStatus) error) (st upgradeStatus) {
	t.Helper()
	ctx := within(t, 2*patience(m))
	if staysOn, ok := m.(Machine); ok { // a machine in QEMU restarts without ending
		var cancel context.CancelFunc
		ctx, cancel = whileOn(ctx, staysOn)
		defer cancel()
	}
	err := pollSlowly(ctx, m.Name()+": "+what, func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if st, err = askUpgrades(ctx, m); err != nil {
			return err
		}
		return cond(st)
	})
	if err != nil {
		t.Fatal(causeOf(ctx, err))
	}
	return st
}

// upgradesOf returns what a machine says of its upgrades, once it answers.
func upgradesOf(t *testing.T, m host) upgradeStatus {
	t.Helper()
	return awaitUpgrades(t, m, "cairnd answers", func(upgradeStatus) error { return nil })
}

// awaitIdle waits until a machine can be upgraded.
func awaitIdle(t *testing.T, m host) upgradeStatus {
	t.Helper()
	return awaitUpgrades(t, m, "it can be upgraded", func(st upgradeStatus) error {
		return unless(st.Trial == "" && st.Doing == "" && st.Problem == "", "it is busy: trial %q, %q, %q", st.Trial, st.Doing, st.Problem)
	})
}

// awaitVerdict waits until the trial of a version has a verdict, and the machine runs its confirmed slot.
func awaitVerdict(t *testing.T, m host, version string) upgradeStatus {
	t.Helper()
	return awaitUpgrades(t, m, "the trial of "+version+" is over", func(st upgradeStatus) error {
		judged := st.Last != nil && st.Last.To.Version == version && st.Last.Verdict != ""
		return unless(judged && st.Trial == "" && st.Slot == st.Confirmed, "slot %s, trial %q, last %+v", st.Slot, st.Trial, st.Last)
	})
}

// awaitConfirmed expects the trial of a version to end with that version confirmed in a slot.
func awaitConfirmed(t *testing.T, m host, version string, in slot.Slot) upgradeStatus {
	t.Helper()
	st := awaitVerdict(t, m, version)
	if st.Last.Verdict != history.Confirmed || st.Running.Version != version || st.Slot != in {
		t.Fatalf("%s runs %s from slot %s: %s; want %s confirmed in slot %s", m.Name(), st.Running.Version, st.Slot, st.Last.Describe(), version, in)
	}
	return st
}

// awaitRollback expects the trial of a version to end with the machine back in a slot.
func awaitRollback(t *testing.T, m host, version string, in slot.Slot) upgradeStatus {
	t.Helper()
	st := awaitVerdict(t, m, version)
	if st.Last.Verdict != history.RolledBack || st.Running.Version == version || st.Slot != in {
		t.Fatalf("%s runs %s from slot %s: %s; want %s rolled back to slot %s", m.Name(), st.Running.Version, st.Slot, st.Last.Describe(), version, in)
	}
	return st
}

// wantHeld expects a version to be the last one that went into quarantine.
func wantHeld(t *testing.T, st upgradeStatus, version string, reason history.Reason) {
	t.Helper()
	if len(st.Held) == 0 || st.Held[0].Version != version || st.Held[0].Reason != reason {
		t.Errorf("in quarantine: %+v; want %s first, because %s", st.Held, version, reason)
	}
}

// upgradeTo upgrades a machine, and expects the version to stay.
func upgradeTo(t *testing.T, m host, version string) {
	t.Helper()
	before, begin := awaitIdle(t, m), time.Now()
	does(t, m, "cairnctl upgrade --to "+version)
	armed := time.Now()
	awaitConfirmed(t, m, version, before.Slot.Other())
	t.Logf("%s: written and armed in %.0f s, confirmed %.0f s later", version, armed.Sub(begin).Seconds(), time.Since(armed).Seconds())
}

// rollBackTo takes a machine back by command to the version in its other slot.
func rollBackTo(t *testing.T, m host, version string) {
	t.Helper()
	before := awaitIdle(t, m)
	left := before.Running.Version
	does(t, m, "cairnctl rollback --reason 'a test'")
	wantHeld(t, awaitConfirmed(t, m, version, before.Slot.Other()), left, history.Operator)
	answers(t, m, "cairnctl logs init --previous", `(?s)Kept by Cairn `+regexp.QuoteMeta(left)+`, slot `+string(before.Slot)+`.*Z (cairn: )?shutting down: reboot`)
	if _, ownKernel := m.(*VM); ownKernel {
		answers(t, m, "cairnctl logs kernel --previous", `\d\] cairn: shutting down: reboot`)
	}
	fails(t, m, "cairnctl upgrade", "quarantine")
}

// failTrial upgrades a machine whose owner's probe fails from the next boot on, and expects it to go back by itself. Afterwards the
// probe is gone, and the version may be tried again.
func failTrial(t *testing.T, m host, version string) {
	t.Helper()
	const file = "/var/lib/cairn/config.d/sick.yaml"
	before, begin := awaitIdle(t, m), time.Now()
	does(t, m, "cat > "+file, "cairn: {health: {deadline: 1m, probes: [{name: till-open, exec: [/bin/sh, -c, 'test ! -e "+file+"']}]}}")
	does(t, m, "cairnctl upgrade --to "+version)
	st := awaitRollback(t, m, version, before.Slot)
	t.Logf("back after %.0f s: %s", time.Since(begin).Seconds(), st.Last.Describe())
	byProbe := func(e history.Evidence) bool { return strings.Contains(e.Check, "till-open") && !e.OK }
	if st.Last.Reason != history.Health || !slices.ContainsFunc(st.Last.Evidence, byProbe) {
		t.Errorf("kept: %+v; want a rollback because the probe till-open failed", st.Last)
	}
	wantHeld(t, st, version, history.Health)
	showsRollback(t, m, version, history.Health)
	does(t, m, "rm "+file+"; cairnctl upgrade quarantine --clear "+version)
}

// showsRollback waits until the status names the version and the reason.
func showsRollback(t *testing.T, m host, version string, reason history.Reason) {
	t.Helper()
	showsProblem(t, m, problem.UpgradeRolledBack, regexp.QuoteMeta(version), regexp.QuoteMeta(reason.String()))
}
