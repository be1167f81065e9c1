package overview

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestOf(t *testing.T) {
	now := time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)
	ago := func(hours time.Duration) time.Time { return now.Add(-hours * time.Hour) }
	failed, worn := fleet.Problem{Problem: problem.BackupFailed.New("", "")}, fleet.Problem{Problem: problem.DiskWornOut.New("", "")}
	site := func(name string, st fleet.SiteStatus, problems ...fleet.Problem) fleet.Site {
		st.Problems = problems
		return fleet.Site{Metadata: fleet.Metadata{Name: name}, Status: st}
	}
	sites := []fleet.Site{
		site("a", fleet.SiteStatus{State: fleet.Healthy, Versions: "2.0", LastBackup: ago(24)}, worn, worn),
		site("b", fleet.SiteStatus{State: fleet.Unhealthy, Versions: "1.0,2.0", LastBackup: ago(30)}, failed, worn),
		site("c", fleet.SiteStatus{State: fleet.Offline, Since: ago(200), LastBackup: ago(201)}, failed),
		site("d", fleet.SiteStatus{State: fleet.Offline, Since: ago(1)}),
		site("e", fleet.SiteStatus{}),
	}
	want := Overview{
		NeedsAttention: true, States: map[fleet.State]int{fleet.Healthy: 1, fleet.Unhealthy: 1, fleet.Offline: 2, fleet.NeverSeen: 1},
		Problems: []ProblemGroup{{failed.Code, problem.Error, []string{"b"}}, {worn.Code, problem.Warning, []string{"a", "b"}}},
		Offline:  []Absence{{"d", ago(1)}, {"c", ago(200)}}, NeverSeen: []string{"e"},
		Versions: []VersionGroup{{"2.0", 2}, {"1.0", 1}}, Backups: Backups{Day: 1, Week: 1, Older: 1, None: 1},
		Waiting: []fleet.Applicant{}, Sites: sites,
	}
	if diff := cmp.Diff(want, Of(sites, nil, now)); diff != "" {
		t.Errorf("Of (-want +got):\n%s", diff)
	}
}

func TestNeedsAttention(t *testing.T) {
	for _, tt := range []struct {
		state fleet.State
		key   fleet.Fingerprint
		want  bool
	}{
		{fleet.Healthy, "ab", false}, {fleet.Unhealthy, "ab", true}, {fleet.Offline, "ab", true}, {"OfALaterRelease", "ab", true},
		{fleet.NeverSeen, "ab", true}, {"", "ab", true}, {fleet.NeverSeen, "", false}, {"", "", false},
	} {
		if got := NeedsAttention(fleet.Site{Spec: fleet.SiteSpec{Key: tt.key}, Status: fleet.SiteStatus{State: tt.state}}); got != tt.want {
			t.Errorf("NeedsAttention(%q, key %q) = %v; want %v", tt.state, tt.key, got, tt.want)
		}
	}
}
