package upgrade

import (
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

// TestCrashesWithoutALog tries releases that restart in each boot and leave no cause. Each version gets a second trial.
func TestCrashesWithoutALog(t *testing.T) {
	w := newWorld(t)
	for _, trial := range []struct {
		version string
		want    history.Reason
	}{{"1.1.0", history.Interrupted}, {"1.2.0", history.Interrupted}, {"1.2.0", history.Restarts}} {
		w.version[slot.B] = trial.version
		w.arm()
		w.useUpTries()
		state, err := w.backend.Read()
		if err != nil {
			t.Fatal(err)
		}
		if err := w.backend.WriteReport(slot.Report{Seq: state.Seq, Slot: slot.B, Stage: slot.StageEarly}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.boot(); err != nil {
			t.Fatal(err)
		}
		w.ends(history.RolledBack, trial.want, slot.A)
	}
	if _, held, err := w.history.InQuarantine("1.2.0"); !held || err != nil {
		t.Errorf("in quarantine: %v, %v; want true", held, err)
	}
}

func TestRollbackIsShownUntilItIsCleared(t *testing.T) {
	w := newWorld(t)
	w.arm()
	w.panic = "no init"
	w.useUpTries()
	m, err := w.boot()
	if err != nil {
		t.Fatal(err)
	}
	const want = "version 1.1.0 was rolled back: its kernel panicked: no init"
	if got, err := m.Rollback(); got != want || err != nil {
		t.Errorf("Rollback() = %q, %v; want %q", got, err, want)
	}
	if err := w.history.Release("1.1.0"); err != nil {
		t.Fatal(err)
	}
	if got, err := m.Rollback(); got != "" || err != nil {
		t.Errorf("after the quarantine was cleared: Rollback() = %q, %v; want nothing", got, err)
	}
}
