package hub

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestLargestStatus(t *testing.T) {
	long := "\x1b\u202e\xff" + strings.Repeat("<ä", 1000) // JSON needs six bytes for a bracket
	r := fleet.Report{MoreMachines: -1, MoreProblems: 1 << 30}
	for i := range 200 {
		r.Machines = append(r.Machines, fleet.Machine{Name: fmt.Sprint(i), Ready: i != 99, Version: fmt.Sprint(i, long), LastBackup: time.Unix(1<<40, 0)})
		r.Problems = append(r.Problems, fleet.Problem{Problem: problem.Problem{Code: "Big", Severity: "odd", Text: long}})
	}
	r.Problems = slices.Insert(r.Problems, 0, fleet.Problem{Problem: problem.Problem{Code: "<script>", Severity: problem.Error}})
	status := statusOf(cleanReport(r), leastReport)
	text, err := json.Marshal(status)
	if err != nil || len(text) > leastReport+1500 || strings.ContainsAny(fmt.Sprint(status), "\x1b\u202e\ufffd") {
		t.Errorf("the status has %d bytes, %v: %s", len(text), err, text)
	}
	if len(status.Machines)+status.MoreMachines != 200 || !hasMachine(status.Machines, "99") || status.Problem != "Big" {
		t.Errorf("the status lacks a count, the machine that is not ready, or the problem: %s", text)
	}
}

func TestReportsShareTheirRoom(t *testing.T) {
	h := new(Hub)
	h.reset(nil)
	defer h.queue.ShutDown()
	var r fleet.Report
	for i := range maxMachines {
		r.Machines = append(r.Machines, fleet.Machine{Name: fmt.Sprint(i), Model: strings.Repeat("x", 100)})
	}
	first := h.add(&storedSite{})
	first.status = statusOf(r, roomFor(1))
	for i := range 10_000 {
		h.sites[objectID{name: fmt.Sprint(i)}] = &site{stored: new(storedSite)}
	}
	h.shorten()
	got := first.status.Report
	if _, size := fitting(got.Machines, fleet.MaxReport); size*10_000 > allReports || len(got.Machines)+got.MoreMachines != maxMachines || h.queue.Len() != 1 {
		t.Errorf("the first report has %d bytes and %d+%d machines, and %d writes are due", size, len(got.Machines), got.MoreMachines, h.queue.Len())
	}
}

func TestMerge(t *testing.T) {
	of := func(code problem.Code, s problem.Severity, machine string) fleet.Problem {
		return fleet.Problem{Problem: problem.Problem{Code: code, Severity: s}, Machine: machine}
	}
	s := &site{reports: map[string]*heard{
		"a": {Report: fleet.Report{Machines: []fleet.Machine{{Name: "a", Model: "own"}}, Problems: []fleet.Problem{of("Own", problem.Error, "a")}}},
		"b": {Report: fleet.Report{
			SeesCluster: true, Machines: []fleet.Machine{{Name: "a", Model: "seen"}, {Name: "b"}, {Name: "till"}},
			Problems: []fleet.Problem{of("Seen", problem.Error, "a"), of("Pod", problem.Warning, ""), of("Till", problem.Warning, "till")},
		}},
		"c": {Report: fleet.Report{SeesCluster: true, Machines: []fleet.Machine{{Name: "c"}}, Problems: []fleet.Problem{of("Pod", problem.Warning, "")}}},
	}}
	got := merge(s.reporters(), s.reports)
	machines := []fleet.Machine{{Name: "a", Model: "own"}, {Name: "b"}, {Name: "c"}, {Name: "till"}}
	problems := []fleet.Problem{of("Own", problem.Error, "a"), of("Pod", problem.Warning, ""), of("Till", problem.Warning, "till")}
	if !got.SeesCluster || !slices.Equal(got.Machines, machines) || !slices.Equal(got.Problems, problems) {
		t.Errorf("merge = %+v; want %+v and %+v", got, machines, problems)
	}
}

func TestApplicantLimits(t *testing.T) {
	h := &Hub{state: state{applicants: map[fleet.Fingerprint]*applicant{}, tokens: map[string]storedToken{"id": {Hash: hashOf("secret")}}}}
	for i := range maxApplicants + 1 {
		k := &link{key: fleet.Fingerprint(fmt.Sprintf("%064x", i)), token: "id:secret", address: netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})}
		if err := h.apply(k, time.Now()); (err == nil) != (i < maxApplicants) {
			t.Fatalf("applicant %d: %v", i+1, err)
		}
	}
	if key, err := h.keyOf("0000-0000-0000-0000"); err == nil || !strings.Contains(err.Error(), "forged") {
		t.Errorf("keyOf a code that many have = %q, %v", key, err)
	}
}

func TestHandshakeLimits(t *testing.T) {
	open := &handshakes{each: map[netip.Prefix]int{}}
	from := func(network, host int) netip.Prefix {
		return sourceOf(netip.MustParseAddr(fmt.Sprintf("2001:db8:%x::%x", network, host)))
	}
	for network := range maxHandshakes/maxHandshakesEach + 1 {
		for host := range maxHandshakesEach + 1 {
			want := host < maxHandshakesEach && network < maxHandshakes/maxHandshakesEach
			if got := open.begin(from(network, host)); got != want {
				t.Fatalf("begin of host %d in network %d = %v; want %v", host, network, got, want)
			}
		}
	}
	if open.end(from(0, 0)); !open.begin(from(0, 1)) {
		t.Error("the end of a handshake makes no room")
	}
}

func TestFrozenToken(t *testing.T) {
	var stored storedToken
	frozen.Decode(t, "fleet/1.1/token.json", &stored)
	h := &Hub{state: state{tokens: map[string]storedToken{"id": stored}}}
	if got, err := h.checkToken("id:secret", time.Unix(0, 0)); err != nil || got.Name != "shop-0421" {
		t.Errorf("checkToken = %+v, %v", got, err)
	}
}

func TestFrozenSites(t *testing.T) {
	for sample, refused := range map[string]bool{"fleet/1.1/site.json": false, "fleet/1.1/refused.json": true} {
		var u unstructured.Unstructured
		frozen.Decode(t, sample, &u.Object)
		parsed, err := parseSite(&u)
		must(t, err)
		if o := parsed.(*storedSite); !o.judged() || o.refused() != refused {
			t.Errorf("%s = %+v; want it judged, and refused: %v", sample, o, refused)
		}
	}
}
