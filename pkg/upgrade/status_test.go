package upgrade

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
)

func TestStanding(t *testing.T) {
	for want, s := range map[string]Status{
		"confirmed":         {Slot: slot.A, Confirmed: slot.A, Trial: slot.B},
		"on trial":          {Slot: slot.B, Confirmed: slot.A, Trial: slot.B},
		"in place of":       {Slot: slot.B, Confirmed: slot.A, Stray: true},
		"rolled back":       {Slot: slot.B, Confirmed: slot.A, RolledBack: true},
		"the boot selector": {Slot: slot.B},
	} {
		if got := s.Standing(); !strings.HasPrefix(got, want) {
			t.Errorf("Standing of %+v = %q; want it to begin with %q", s, got, want)
		}
	}
}

// TestBetweenFailedTrialAndRestart asks the daemon that has rolled back, and one that starts before the machine is down.
func TestBetweenFailedTrialAndRestart(t *testing.T) {
	w := newWorld(t)
	w.arm()
	w.healthy = false
	for _, m := range []*Manager{w.mustBoot(), w.manager()} {
		if st := w.status(m); !st.RolledBack || st.Running.Version != "1.1.0" {
			t.Errorf("version %s is %s; want 1.1.0 rolled back", st.Running.Version, st.Standing())
		}
		w.order(m, "1", nodeupgrade.Restart)
		if s, err := m.state(); err != nil || s.report().Phase != nodeupgrade.Restarting {
			t.Errorf("the cluster is told %s, %v; want %s", s.report().Phase, err, nodeupgrade.Restarting)
		}
	}
	if st := w.status(w.mustBoot()); st.RolledBack || st.Confirmed != st.Slot {
		t.Errorf("after the restart, version %s is %s; want it confirmed", st.Running.Version, st.Standing())
	}
}
