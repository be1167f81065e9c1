package inspect

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestBoards(t *testing.T) {
	i := New(Paths{Root: t.TempDir()})
	for _, process := range []string{"store", "dns"} {
		problem.NewBoard(i.path(problem.Dir), process, slog.Default()).Set("disk", problem.DataDiskFailed.New(process, "see https://ana:tulip@nas"))
	}
	st := i.Local(t.Context(), status.Status{Processes: []status.Process{{Name: "store", State: "starting"}, {Name: "dns", State: "stopped"}}})
	want := []problem.Code{problem.DataDiskFailed, problem.ProcessStarting, problem.ProcessStopped}
	if got := st.Problems.Codes(); !slices.Equal(got, want) || strings.Contains(st.Verdict.String(), "tulip") {
		t.Errorf("codes %v, verdict %q; want %v, without the password", got, st.Verdict, want)
	}
}

func TestHangingDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i, asked, answers := New(Paths{}), make(chan bool, 3), make(chan string)
		defer close(answers)
		for range 3 {
			if got := askDisk(t.Context(), i, "volumes", func() string { asked <- true; return <-answers }, "hung"); got != "hung" {
				t.Errorf("askDisk() = %q; want hung", got)
			}
		}
		if len(asked) != 1 {
			t.Errorf("%d threads wait for the disk; want 1", len(asked))
		}
	})
}
