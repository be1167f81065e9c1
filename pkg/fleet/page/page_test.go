package page

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

var now = time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)

// healthy returns n shops, shop-0001 first.
func healthy(n int) Page {
	p := Page{User: "nora", Now: now}
	for i := 1; i <= n; i++ {
		region, version := []string{"north", "south", "west"}[i%3], "1.4.2"
		if i%9 == 0 {
			version = "1.4.1"
		}
		s := fleet.Site{
			Metadata: fleet.Metadata{Name: fmt.Sprintf("shop-%04d", i), Namespace: region, Labels: map[string]string{"region": region}},
			Spec:     fleet.SiteSpec{Key: "3f9a07c2b41e55d0"},
			Status: fleet.SiteStatus{
				State: fleet.Healthy, Since: now.AddDate(0, 0, -12), Versions: version, LastBackup: now.Add(-time.Duration(2+i%9) * time.Hour),
				Report: fleet.Report{SeesCluster: true},
			},
		}
		for j, name := range []string{"office", "till-01", "till-02"} {
			s.Status.Machines = append(s.Status.Machines, fleet.Machine{
				Name: name, Role: []string{"server", "agent", "agent"}[j], Ready: true, Version: version, Address: fmt.Sprint("192.168.1.1", j),
				Model: "Acme Mini 3", Serial: fmt.Sprintf("SN%05d%d", i, j), MemoryBytes: 4 << 30, DiskBytes: 120 << 30, DiskUsedPercent: 35,
			})
		}
		p.Sites = append(p.Sites, s)
	}
	return p
}

const rolledBack = "till-02: 1.4.3 did not become healthy"

// troubled returns n shops, at least 150, of which some have problems.
func troubled(n int) Page {
	p := healthy(n)
	status := func(shop int) *fleet.SiteStatus { return &p.Sites[shop-1].Status }
	add := func(shop int, machine string, found problem.Problem) {
		st := status(shop)
		st.Problems = append(st.Problems, fleet.Problem{Problem: found.From(now.Add(-47 * time.Minute)), Machine: machine})
		if found.Severity == problem.Error {
			st.State = fleet.Unhealthy
		}
	}
	for _, shop := range []int{7, 42, 112, 131} {
		add(shop, "office", problem.BackupFailed.New("", "the target does not answer"))
		status(shop).LastBackup = now.AddDate(0, 0, -3)
	}
	add(42, "", problem.PodCrashing.New("Pod shop/till-7d9f", "the container till has crashed 14 times"))
	add(42, "till-02", problem.DiskWornOut.New("disk sda", "it has used 100%% of its rated life"))
	status(42).Machines[2].LastFailure = "1.4.3 did not become healthy, so the machine rolled back"
	add(33, "till-01", problem.DiskWornOut.New("disk sda", "it has used 100%% of its rated life"))
	add(150, "office", problem.ImageMissing.New("Pod shop/scale", "the registry does not answer"))
	dead := status(150)
	dead.State, dead.Since, dead.LastBackup = fleet.Offline, now.Add(-25*time.Minute), now.AddDate(0, 0, -9)
	dead.Agents = &fleet.Report{Machines: []fleet.Machine{{Name: "till-01", Role: "agent", Version: "1.4.2"}}}
	status(42).Turns = []fleet.Turn{{Rollout: "kube-system/release", Target: "1.4.3", State: fleet.TurnFailed, Message: rolledBack}}
	p.Rollouts = []fleet.Rollout{{
		Metadata: fleet.RolloutMetadata{Metadata: fleet.Metadata{Name: "release", Namespace: fleet.Everywhere}},
		Spec: fleet.RolloutSpec{Version: "1.4.3", Waves: []fleet.Wave{
			{Selector: &fleet.Selector{MatchLabels: map[string]string{"ring": "pilot"}}}, {Share: "10%"}, {Share: "100%"},
		}},
		Status: fleet.RolloutStatus{
			Phase: fleet.RolloutRunning, Summary: "13/199 done, 1 failed, 6 running; wave 2 of 3 is running",
			Waves: []fleet.Tally{{fleet.TurnDone: 4}, {fleet.TurnDone: 9, fleet.TurnFailed: 1, fleet.TurnRunning: 6}, {fleet.TurnWaiting: 179}},
			Sites: []fleet.Straggler{{Name: "shop-0042", State: fleet.TurnFailed, Message: rolledBack}},
		},
	}}
	*status(99) = fleet.SiteStatus{}
	p.Sites[98].Spec.Key = ""
	return p
}

const attack = `<script>window.attacked=1</script>"'><img src=x onerror=window.attacked=1>`

// hostile returns a site and an applicant that have attack as each of their texts.
func hostile() Page {
	report := fleet.Report{
		Machines: []fleet.Machine{{Name: attack, Role: attack, Version: attack, Address: attack, Model: attack, Serial: attack, LastFailure: attack}},
		Problems: []fleet.Problem{{Machine: attack, Problem: problem.Problem{
			Code: attack, Severity: attack, Object: attack, Text: attack, Remedy: "Run `" + attack + "`.",
		}}},
	}
	return Page{
		User: attack, Now: now, Waiting: []fleet.Applicant{{Code: attack, Address: attack, Node: attack, Serial: attack, Version: attack}},
		Rollouts: []fleet.Rollout{{Status: fleet.RolloutStatus{Summary: attack, Sites: []fleet.Straggler{{Name: attack, Message: attack}}}}},
		Sites: []fleet.Site{{
			Metadata: fleet.Metadata{Name: attack, Namespace: attack, Labels: map[string]string{attack: attack}},
			Status:   fleet.SiteStatus{State: fleet.Unhealthy, Versions: attack, Report: report, Agents: &report, Turns: []fleet.Turn{{Message: attack}}},
		}},
	}
}

func get(h http.Handler, target string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, target, nil))
	return w
}

var tags = regexp.MustCompile(`(?s)<style>.*?</style>|<script>.*?</script>|<[^>]*>`)

func words(w *httptest.ResponseRecorder) string {
	return strings.Join(strings.Fields(tags.ReplaceAllString(w.Body.String(), " ")), " ")
}

func TestContent(t *testing.T) {
	shops, waiting, twins := troubled(200), healthy(1), healthy(2)
	waiting.Waiting = []fleet.Applicant{{Code: "3f9a-07c2", Since: now.Add(-time.Hour)}}
	twins.Sites[0].Metadata.Name, twins.Sites[0].Status = "shop-0002", fleet.SiteStatus{Report: shops.Sites[6].Status.Report}
	for _, tt := range []struct {
		page         Page
		query        string
		status       int
		want, unwant string
	}{
		{Page{}, "", 200, "Connect a shop", "healthy"},
		{Page{Starting: true}, "", 200, "The hub has just started", "healthy"},
		{Page{Sites: []fleet.Site{{Spec: fleet.SiteSpec{Key: "3f9a"}}}}, "", 200, "Approved, and has not reported", "No site reports"},
		{healthy(3), "", 200, "All 3 sites are healthy", "Waiting"},
		{waiting, "", 200, "3f9a-07c2 1 h ago", "Connect a shop"},
		{shops, "", 200, "5 sites need attention", "ImageMissing"}, // an offline site's problems may be long gone
		{shops, "", 200, "shop-0007 , shop-0042 , shop-0112 and 1 more 4 sites", "ZgotmplZ"},
		{shops, "", 200, "Wave 2 10% 9/16 done, 1 failed, 6 running Wave 3 100% 0/179 done shop-0042 failed: till-02", "Stopped"},
		{shops, "?site=shop-0042", 200, "Rollout kube-system/release of 1.4.3 Failed: till-02", "Wave"},
		{shops, "?q=nothing", 200, "No site matches", "Next"},
		{Page{SelectorError: errors.New("found a comma")}, "?labels=,", 400, "found a comma", "Connect a shop"},
		{shops, "?site=shop-0042", 200, "PodCrashing Pod shop/till-7d9f: the container till has crashed 14 times Remedy", "last report"},
		{shops, "?site=shop-0042", 200, "Last failure: 1.4.3", "`"},
		{shops, "?site=shop-0150", 200, "connected by themselves", "came online"},
		{shops, "?site=shop-0150", 200, "It may no longer be true. Problems Error ImageMissing", "--site"},
		{shops, "?site=shop-0099", 200, "No site has used a token", "reports no problem"},
		{shops, "?site=shop-0042&namespace=west", 404, "No such site", "till"},
		{twins, "?site=shop-0002", 200, "Healthy", "ignores"},
		{twins, "?site=shop-0002&namespace=south", 200, "The hub ignores this site", "came online"},
	} {
		w := get(tt.page, "/"+tt.query)
		if got := words(w); w.Code != tt.status || !strings.Contains(got, tt.want) || strings.Contains(got, tt.unwant) {
			t.Errorf("GET %q = %d; want %d with %q and without %q:\n%s", tt.query, w.Code, tt.status, tt.want, tt.unwant, got)
		}
	}
}

func TestList(t *testing.T) {
	shops, row := troubled(200), regexp.MustCompile(`<th scope="row"><a [^>]*>shop-0*(\d+)`)
	for _, tt := range []struct{ query, first, count string }{
		{"", "150 7 42 112 131 33 1 2", "1–50 of 200"},
		{"page=2", "48 49", "51–100 of 200"},
		{"page=99", "151", "151–200 of 200"},
		{"page=-1", "150", "1–50 of 200"},
		{"state=Unhealthy", "7 42 112 131", "1–4 of 4"},
		{"state=NeverSeen", "99", "1–1 of 1"},
		{"code=DiskWornOut", "42 33", "1–2 of 2"},
		{"code=DiskWornOut&state=Healthy", "33", "1–1 of 1"},
		{"version=1.4.1", "9 18", "1–21 of 21"},
		{"turn=kube-system/release:Failed", "42", "1–1 of 1"},
		{"backup=older", "150", "1–1 of 1"},
		{"q=sn000171", "17", "1–1 of 1"},
		{"q=Shop-001+west", "11 14 17", "1–3 of 3"},
	} {
		w, rows := get(shops, "/?"+tt.query), ""
		for _, m := range row.FindAllStringSubmatch(w.Body.String(), -1) {
			rows += m[1] + " "
		}
		if !strings.HasPrefix(rows, tt.first+" ") || !strings.Contains(words(w), tt.count+" site") {
			t.Errorf("GET %q lists %s; want %s first, and %s", tt.query, rows, tt.first, tt.count)
		}
	}
	if body := get(shops, "/?state=Healthy&labels=a%3Db").Body.String(); !strings.Contains(body, `"?labels=a%3Db&amp;page=2&amp;state=Healthy#sites"`) {
		t.Error("the link to the next page loses the filters")
	}
}

func TestHostileTextIsEscaped(t *testing.T) {
	for _, q := range []Query{{Search: attack, Selector: attack, Code: attack, Version: attack}, {}, {Site: attack}, {Site: attack + "?"}} {
		w := get(hostile(), "/?"+q.encode())
		if body := w.Body.String(); strings.Count(body, "<script") != 1 || strings.Contains(body, "<img") || !strings.Contains(body, "&lt;script&gt;") {
			t.Errorf("GET %+v:\n%s", q, body)
		}
		if policy := w.Header().Get(policyHeader); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("the policy is %q", policy)
		}
	}
}

func TestSizeIsBounded(t *testing.T) {
	p := healthy(10_000)
	for i := range p.Sites {
		st := &p.Sites[i].Status
		st.Versions, st.Problems = fmt.Sprint("1.0.", i), []fleet.Problem{{Problem: problem.Problem{Code: problem.Code(fmt.Sprint("Code", i))}}}
	}
	if w := get(p, "/"); w.Body.Len() > 100<<10 || !strings.Contains(words(w), "9,994 more") {
		t.Errorf("10,000 codes and versions take %d bytes", w.Body.Len())
	}
}

func BenchmarkPage(b *testing.B) {
	p := troubled(10_000)
	for _, query := range []string{"page=1", "q=till+north"} {
		b.Run(query, func(b *testing.B) {
			for b.Loop() {
				b.ReportMetric(float64(get(p, "/?"+query).Body.Len()), "bytes")
			}
		})
	}
}
