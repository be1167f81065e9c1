package upgrade

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func TestTrialCondition(t *testing.T) {
	attempt := func(v history.Verdict, r history.Reason, text string) history.Attempt {
		return history.Attempt{To: release.Info{Version: "1.1.0"}, Verdict: v, Reason: r, Text: text}
	}
	held := []history.Quarantine{{Version: "1.1.0"}}
	open, good, bad := attempt("", "", ""), attempt(history.Confirmed, "", ""), attempt(history.RolledBack, history.Panic, "no init")
	for _, tt := range []struct {
		name string
		all  []history.Attempt
		held []history.Quarantine
		want ownnode.Condition
	}{
		{"nothing tried", []history.Attempt{open, attempt(history.Abandoned, "", "")}, nil, ownnode.Condition{}},
		{"stays", []history.Attempt{open, good, bad}, held, ownnode.Condition{Type: "UpgradeFailed", Reason: "UpgradeConfirmed", Message: "version 1.1.0 is confirmed"}},
		{"went back", []history.Attempt{bad, good}, held, ownnode.Condition{Type: "UpgradeFailed", Holds: true, Reason: "Panic",
			Message: "version 1.1.0 was rolled back: its kernel panicked: no init"}},
		{"cleared", []history.Attempt{bad}, nil, ownnode.Condition{Type: "UpgradeFailed", Reason: "QuarantineCleared", Message: "version 1.1.0 may be tried again"}},
		{"power cuts", []history.Attempt{attempt(history.RolledBack, history.Interrupted, "")}, nil, ownnode.Condition{Type: "UpgradeFailed", Holds: true, Reason: "Interrupted",
			Message: "version 1.1.0 was rolled back: power cuts, or crashes that left no log, used up its tries"}},
	} {
		if diff := cmp.Diff(tt.want, trialCondition(tt.all, tt.held)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}
