package metrics

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

func site(name string, state fleet.State, versions string, problems ...problem.Problem) fleet.Site {
	s := fleet.Site{
		Metadata: fleet.Metadata{Name: name, Namespace: "n"}, Spec: fleet.SiteSpec{Key: "ab"}, Status: fleet.SiteStatus{State: state, Versions: versions},
	}
	for _, p := range problems {
		s.Status.Problems = append(s.Status.Problems, fleet.Problem{Problem: p})
	}
	return s
}

// scrape returns the series of f.
func scrape(t testing.TB, f Fleet) (series []string) {
	t.Helper()
	w := httptest.NewRecorder()
	if f.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil)); w.Code != http.StatusOK {
		t.Fatalf("status %d: %s", w.Code, w.Body)
	}
	for line := range strings.Lines(w.Body.String()) {
		if !strings.HasPrefix(line, "#") {
			series = append(series, strings.TrimSpace(line))
		}
	}
	return series
}

func TestSeries(t *testing.T) {
	failed := problem.BackupFailed.New("", "")
	sick := site("a", fleet.Unhealthy, "1.4.2,1.5.0", failed, failed, problem.Problem{Code: "OfALaterRelease", Severity: problem.Warning})
	sick.Status.LastBackup = time.Unix(1000, 0)
	planned := fleet.Site{Metadata: fleet.Metadata{Name: "d"}}
	stopped := fleet.Rollout{Status: fleet.RolloutStatus{Phase: fleet.RolloutStopped, Waves: []fleet.Tally{{fleet.TurnFailed: 1}, {fleet.TurnWaiting: 2}}}}
	stopped.Metadata.Name, stopped.Metadata.Namespace = "r", "n"
	got := scrape(t, Fleet{Waiting: 2, Rollouts: []fleet.Rollout{stopped}, Sites: []fleet.Site{sick, site("b", fleet.Offline, "1.4.2", failed), site("c", "", ""), planned}})
	want := []string{
		`cairn_hub_waiting_sites 2`,
		`cairn_rollout_sites{rollout="r",rollout_namespace="n",state="done"} 0`,
		`cairn_rollout_sites{rollout="r",rollout_namespace="n",state="failed"} 1`,
		`cairn_rollout_sites{rollout="r",rollout_namespace="n",state="late"} 0`,
		`cairn_rollout_sites{rollout="r",rollout_namespace="n",state="offline"} 0`,
		`cairn_rollout_sites{rollout="r",rollout_namespace="n",state="refused"} 0`,
		`cairn_rollout_sites{rollout="r",rollout_namespace="n",state="running"} 0`,
		`cairn_rollout_sites{rollout="r",rollout_namespace="n",state="waiting"} 2`,
		`cairn_rollout_stopped{rollout="r",rollout_namespace="n"} 1`,
		`cairn_site_last_backup_seconds{site="a",site_namespace="n"} 1000`,
		`cairn_site_last_backup_seconds{site="b",site_namespace="n"} 0`,
		`cairn_site_last_backup_seconds{site="c",site_namespace="n"} 0`,
		`cairn_site_online{site="a",site_namespace="n"} 1`,
		`cairn_site_online{site="b",site_namespace="n"} 0`,
		`cairn_site_online{site="c",site_namespace="n"} 0`,
		`cairn_site_problem{code="BackupFailed",severity="error",site="a",site_namespace="n"} 1`,
		`cairn_site_problem{code="Other",severity="warning",site="a",site_namespace="n"} 1`,
		`cairn_site_version_info{site="a",site_namespace="n",version="1.4.2"} 1`,
		`cairn_site_version_info{site="a",site_namespace="n",version="1.5.0"} 1`,
		`cairn_site_version_info{site="b",site_namespace="n",version="1.4.2"} 1`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("series (-want +got):\n%s", diff)
	}
	page, err := os.ReadFile("../../../overlay/usr/share/doc/cairn/prometheus.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), "metrics_path: "+Path+"\n") {
		t.Errorf("prometheus.md does not scrape %s", Path)
	}
	for _, s := range got {
		if name := s[:strings.IndexAny(s, "{ ")]; !strings.Contains(string(page), "\n| `"+name+"` ") {
			t.Errorf("prometheus.md has no row for %s", name)
		}
	}
}

// TestSiteIsBounded: what one site reports neither fails the scrape nor fills Prometheus.
func TestSiteIsBounded(t *testing.T) {
	versions, all := "\xff,\"}\n", []problem.Problem{{Code: "\xff", Severity: "\xff"}, {Code: "\n", Severity: "\n"}}
	for i, k := range problem.Kinds() {
		versions += fmt.Sprint(",1.0.", i)
		all = append(all, k.Code.New("", ""))
	}
	if got := scrape(t, Fleet{Sites: []fleet.Site{site("a", fleet.Unhealthy, versions, all...)}}); len(got) != 3+mostProblems+mostVersions {
		t.Errorf("%d series: %q", len(got), got)
	}
}

func BenchmarkScrape(b *testing.B) {
	var f Fleet
	for i := range 10000 {
		f.Sites = append(f.Sites, site(fmt.Sprint("shop-", i), fleet.Healthy, "1.4.2"))
	}
	for b.Loop() {
		scrape(b, f)
	}
}
