package hub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/transport"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/fleet"
	fleetsite "github.com/cairn-os/cairn/pkg/fleet/site"
	"github.com/cairn-os/cairn/pkg/problem"
)

const linked = http.StatusSwitchingProtocols

var healthy = fleet.Report{SeesCluster: true, Machines: []fleet.Machine{{Name: "a", Role: "server", Ready: true, Version: "1.4.2"}}}

// TestHub has one API server. Each subtest has a hub and shops of its own. The user "team" may edit the Sites of the namespace north.
func TestHub(t *testing.T) {
	api := apiservertest.Start(t, apiservertest.User{Name: "team"})
	client := api.Client(t, admin)
	for _, name := range []string{"north", "south"} {
		_, err := client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
		must(t, err)
	}
	_, err := client.RbacV1().RoleBindings("north").Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "team"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "cairn:fleet-edit"},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: "team"}},
	}, metav1.CreateOptions{})
	must(t, err)
	for name, test := range map[string]func(*testing.T, *apiservertest.Server){
		"life": testLife, "named token": testNamedToken, "regions": testRegions, "refusals": testRefusals, "reports": testReports,
		"restart": testRestart, "serve": testServe, "failed write": testFailedWrite, "real site": testRealSite,
		"rollout": testRollout, "bundle": testBundle,
	} {
		t.Run(name, func(t *testing.T) { test(t, api) })
	}
}

func codeOf(shop string) string { return keyFor(shop).Fingerprint().Code() }

func testLife(t *testing.T, api *apiservertest.Server) {
	h := startHub(t, api, 0, 0)
	id, text := h.token(fleet.TokenRequest{})
	secret, err := h.client.CoreV1().Secrets(metav1.NamespaceSystem).Get(t.Context(), tokenPrefix+id, metav1.GetOptions{})
	if err != nil || strings.Contains(string(secret.Data[tokenField]), text[len(id)+1:]) {
		t.Errorf("the stored token = %v, %v; want one without the secret", secret, err)
	}
	s := h.connect("life", hello("a\x1b[2J", text), linked)
	s.isNamed("")
	var waiting fleet.ApplicantList
	h.asks(admin, "GET", fleet.ApplicantsPath, nil, &waiting, http.StatusOK)
	if a := waiting.Applicants; len(a) != 1 || a[0].Code != codeOf("life") || a[0].Node != "a [2J" {
		t.Fatalf("applicants = %+v", a)
	}
	eventually(t, "a notice", func() bool { return h.board.List().Has(problem.SitesWaiting) })
	h.asks(admin, "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("life")[:9], Name: "life"}, nil, http.StatusBadRequest)
	h.asks(admin, "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("life"), Name: "a.b"}, nil, http.StatusBadRequest)
	h.asks(admin, "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("life"), Name: "life", Namespace: "none"}, nil, http.StatusNotFound)
	h.asks(admin, "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("life"), Name: "life", Labels: map[string]string{"ring": "life"}}, nil, http.StatusOK)
	s.isNamed("life")
	s.report(healthy)
	if got := h.stores("default", "life", fleet.Healthy, "").status; got.Versions != "1.4.2" || got.Since.IsZero() {
		t.Errorf("status = %+v", got)
	}
	u, err := h.sitesOf(admin, "default").Get(t.Context(), "life", metav1.GetOptions{})
	must(t, err)
	if stored, _ := json.Marshal(u); len(stored) > 1200 || strings.Contains(string(stored), "f:machines") {
		t.Errorf("a small Site takes %d bytes: %s", len(stored), stored)
	}
	var summaries fleet.SummaryList
	h.asks(admin, "GET", fleet.SummariesPath+"?labelSelector=ring%3Dlife", nil, &summaries, http.StatusOK)
	if all := summaries.Sites; len(all) != 1 || all[0].Status.State != fleet.Healthy || all[0].Status.Machines != nil {
		t.Errorf("summaries = %+v", all)
	}
	r, _ := http.NewRequestWithContext(t.Context(), "GET", "http://site/tea", nil)
	if answer, err := h.RoundTrip("life", "", r); err != nil || answer.StatusCode != http.StatusTeapot {
		t.Errorf("RoundTrip = %v, %v", answer, err)
	}
	if _, err := h.RoundTrip("life", "b", r); !errors.Is(err, ErrNoLink) {
		t.Errorf("RoundTrip to another server = %v; want %v", err, ErrNoLink)
	}
	must(t, h.patch(admin, "default", "life", `{"metadata":{"labels":{"ring":"two"}}}`))
	eventually(t, "the site knows its label", func() bool { return s.standing.Load().Labels["ring"] == "two" })
	s.Close()
	if got := h.stores("default", "life", fleet.Offline, "").status; len(got.Machines) != 1 {
		t.Errorf("an offline site has lost its report: %+v", got)
	}

	s = h.connect("life", hello("a", ""), linked)
	successor := h.connect("successor", hello("a", text), linked)
	h.asks(admin, "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("successor"), Name: "life"}, nil, http.StatusConflict)
	h.asks(admin, "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("successor"), Name: "life", Replace: true}, nil, http.StatusOK)
	s.ends()
	successor.isNamed("life")
	h.connect("life", hello("a", ""), http.StatusForbidden)

	must(t, h.patch(admin, "default", "life", `{"metadata":{"finalizers":["example.com/stuck"]}}`))
	must(t, h.sitesOf(admin, "default").Delete(t.Context(), "life", metav1.DeleteOptions{}))
	successor.ends()
	successor = h.connect("successor", hello("a", text), linked)
	successor.isNamed("")
	h.asks(admin, "DELETE", fleet.TokensPath+"/"+id, nil, nil, http.StatusOK)
	successor.ends()
	h.connect("successor", hello("a", text), http.StatusForbidden)
}

func testRealSite(t *testing.T, api *apiservertest.Server) {
	h := startHub(t, api, 0, 0)
	var made fleet.Token
	h.asks(admin, "POST", fleet.TokensPath, fleet.TokenRequest{}, &made, http.StatusOK)
	s, err := fleetsite.New(fleetsite.Options{
		Key: keyFor("real"), URL: "https://" + h.address, Token: made.Text, Pause: 50 * time.Millisecond,
		Report: func(context.Context) fleet.Report { return healthy },
	})
	must(t, err)
	go s.Run(t.Context())
	waits := func() bool { return s.Hub().State == status.HubWaiting }
	eventually(t, "the site waits", waits)
	h.asks(admin, "POST", fleet.ApprovalsPath, fleet.Approval{Code: s.Hub().Code, Name: "real"}, nil, http.StatusOK)
	h.stores("default", "real", fleet.Healthy, "")
	must(t, h.sitesOf(admin, "default").Delete(t.Context(), "real", metav1.DeleteOptions{}))
	eventually(t, "the site waits again", waits)
	h.asks(admin, "DELETE", fleet.TokensPath+"/"+made.ID, nil, nil, http.StatusOK)
	eventually(t, "the site knows that its token is refused", func() bool { return s.Hub().State == status.HubTokenRefused })
}

func testNamedToken(t *testing.T, api *apiservertest.Server) {
	h := startHub(t, api, 0, 0)
	h.asks(admin, "POST", fleet.TokensPath, fleet.TokenRequest{Namespace: "north"}, nil, http.StatusBadRequest)
	h.asks("team", "POST", fleet.TokensPath, fleet.TokenRequest{Name: "named", Namespace: "south"}, nil, http.StatusForbidden)
	_, replaced := h.token(fleet.TokenRequest{Name: "named", Namespace: "south"})
	id, text := h.token(fleet.TokenRequest{Name: "named", Namespace: "south", Labels: map[string]string{"a": "b"}})
	h.stores("south", "named", fleet.NeverSeen, "")
	h.asks("team", "DELETE", fleet.TokensPath+"/"+id, nil, nil, http.StatusForbidden)
	h.connect("named", hello("a", replaced), http.StatusForbidden)
	h.connect("named", hello("a", id+":wrong"), http.StatusForbidden)
	secrets := h.client.CoreV1().Secrets(metav1.NamespaceSystem)
	secret, err := secrets.Get(t.Context(), tokenPrefix+id, metav1.GetOptions{})
	must(t, err)
	h.connect("named", hello("a", text), linked).isNamed("named")
	h.connect("named", hello("b", text), linked).isNamed("named")
	h.connect("copy", hello("a", text), http.StatusForbidden)
	h.asks(admin, "POST", fleet.TokensPath, fleet.TokenRequest{Name: "named", Namespace: "south"}, nil, http.StatusConflict)
	eventually(t, "the token is deleted", func() bool {
		_, err := secrets.Get(t.Context(), secret.Name, metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})

	// The hub has crashed before it deleted the token, and the Site has lost its key too.
	h.stop()
	secret.ObjectMeta = metav1.ObjectMeta{Name: secret.Name}
	_, err = secrets.Create(t.Context(), secret, metav1.CreateOptions{})
	must(t, err)
	must(t, h.patch(admin, "south", "named", `{"spec":{"key":null}}`))
	startHub(t, api, 0, 0).connect("copy", hello("a", text), http.StatusForbidden)
}

func testRegions(t *testing.T, api *apiservertest.Server) {
	h := startHub(t, api, 0, 0)
	eventually(t, "the team has its rights", func() bool { return h.put("team", "north", "older", "older") == nil })
	must(t, h.put(admin, "south", "theirs", "theirs"))
	h.stores("south", "theirs", fleet.NeverSeen, "")
	if err := h.put(admin, "south", "no.label", "dots"); !apierrors.IsInvalid(err) {
		t.Errorf("a name with a dot = %v; want it invalid", err)
	}
	if err := h.patch("team", "north", "older", `{"status":{"state":"Healthy"}}`, "status"); !apierrors.IsForbidden(err) {
		t.Errorf("the team writes a status: %v", err)
	}
	_, text := h.token(fleet.TokenRequest{})
	h.connect("new", hello("a", text), linked)
	h.asks("team", "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("new"), Name: "new", Namespace: "south"}, nil, http.StatusForbidden)
	h.asks("team", "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("new"), Name: "theirs", Replace: true}, nil, http.StatusForbidden)
	h.asks("team", "POST", fleet.ApprovalsPath, fleet.Approval{Code: codeOf("new"), Name: "theirs", Namespace: "north"}, nil, http.StatusConflict)
	var summaries fleet.SummaryList
	h.asks("team", "GET", fleet.SummariesPath, nil, &summaries, http.StatusOK)
	if all := summaries.Sites; len(all) != 1 || all[0].Metadata.Name != "older" {
		t.Errorf("the team sees %+v", all)
	}
	h.checkPage()
	must(t, h.put("team", "north", "theirs", "same name"))
	must(t, h.put("team", "north", "same-key", "theirs"))
	h.stores("north", "theirs", fleet.NeverSeen, problem.SiteConflict)
	h.stores("north", "same-key", fleet.NeverSeen, problem.SiteConflict)
	h.connect("same name", hello("a", ""), http.StatusForbidden)

	h.stop()
	must(t, h.patch("team", "north", "older", fmt.Sprintf(`{"spec":{"key":%q}}`, keyFor("theirs").Fingerprint())))
	h = startHub(t, api, 0, 0)
	h.stores("north", "older", fleet.NeverSeen, problem.SiteConflict)
	s := h.connect("theirs", hello("a", ""), linked)
	s.isNamed("theirs")
	s.report(healthy)
	h.stores("south", "theirs", fleet.Healthy, "")

	// No Site that lies in wait gets the key of a deleted one.
	must(t, h.sitesOf(admin, "south").Delete(t.Context(), "theirs", metav1.DeleteOptions{}))
	s.ends()
	h.connect("theirs", hello("a", ""), http.StatusForbidden)
	h.stop()
	startHub(t, api, 0, 0).connect("theirs", hello("a", ""), http.StatusForbidden)
}

func testRefusals(t *testing.T, api *apiservertest.Server) {
	h := startHub(t, api, 0, 0)
	id, text := h.token(fleet.TokenRequest{})
	if s := h.dial("x", "/api/v1/secrets", hello("a", text)); s.status != http.StatusNotFound {
		t.Errorf("another path = %d", s.status)
	}
	for version, want := range map[int]string{fleet.OldestProtocol - 1: "upgrade the site", fleet.NewestProtocol + 1: "upgrade the hub"} {
		if s := h.connect("x", fleet.Hello{Oldest: version, Newest: version, Node: "a"}, http.StatusUpgradeRequired); !strings.Contains(s.refusal, want) {
			t.Errorf("protocol %d is refused with %q; want %q", version, s.refusal, want)
		}
	}
	flood := h.connect("flood", hello("a", text), linked)
	flood.isNamed("")
	flood.Write([]byte(strings.Repeat("\x00\x00\x00\xee\x00\x00\x00\x00\x00", strangerBurst))) // frames of an unknown type
	flood.ends()
	eventually(t, "nobody waits", func() bool { return len(h.Applicants()) == 0 })
	for i := range maxLinks {
		h.connect("crowd 0", hello(fmt.Sprint(i), text), linked)
	}
	h.connect("crowd 0", hello("more", text), http.StatusTooManyRequests)
	for i := 1; i < maxApplicantsEach; i++ {
		h.connect(fmt.Sprint("crowd ", i), hello("a", text), linked)
	}
	h.connect("more", hello("a", text), http.StatusTooManyRequests)
	h.asks(admin, "DELETE", fleet.TokensPath+"/"+id, nil, nil, http.StatusOK)
	if left := h.Applicants(); len(left) > 0 {
		t.Errorf("%d sites wait with a revoked token", len(left))
	}
	_, text = h.token(fleet.TokenRequest{Expires: time.Now().Add(time.Hour)})
	s := h.connect("late", hello("a", text), linked)
	h.expire(time.Now().Add(2 * time.Hour))
	s.ends()
}

func testReports(t *testing.T, api *apiservertest.Server) {
	h := startHub(t, api, 0, time.Hour)
	must(t, h.put(admin, "default", "liar", "liar"))
	h.stores("default", "liar", fleet.NeverSeen, "")
	s := h.connect("liar", hello("a", ""), linked)
	s.lines <- []byte(strings.Repeat(" ", fleet.MaxReport+1)) // it has not even ended
	s.ends()
	s = h.connect("liar", hello("a", ""), linked)
	s.lines <- []byte("[]\n")
	s.ends()
	s = h.connect("liar", hello("a", ""), linked)
	for range 2 * reportBurst {
		s.report(healthy)
	}
	s.ends()
	earlier := h.connect("liar", hello("a", ""), linked)
	s = h.connect("liar", hello("a", ""), linked)
	earlier.ends()
	s.report(fleet.Report{Problems: []fleet.Problem{{Problem: problem.Problem{Code: problem.SiteConflict, Severity: problem.Error, Text: "a\nb"}}}})
	if got := h.stores("default", "liar", fleet.Unhealthy, problem.SiteConflict); got.refused() || got.status.Problems[0].Text != "a b" {
		t.Errorf("status = %+v", got.status)
	}
}

func testRestart(t *testing.T, api *apiservertest.Server) {
	h := startHub(t, api, 0, time.Hour)
	reports := func(shop string) *server {
		s := h.connect(shop, hello("a", ""), linked)
		s.report(healthy)
		eventually(t, "the report is there", func() bool {
			h.mu.Lock()
			defer h.mu.Unlock()
			r := h.byName[shop].reports["a"]
			return r != nil && r.link != nil && r.link.conn.RemoteAddr().String() == s.LocalAddr().String()
		})
		return s
	}
	for _, shop := range []string{"gone", "back"} {
		must(t, h.put(admin, "default", shop, shop))
		h.stores("default", shop, fleet.NeverSeen, "")
		reports(shop)
	}
	h.stores("default", "gone", fleet.Healthy, "")
	before := h.stores("default", "back", fleet.Healthy, "").ResourceVersion
	h.stop()
	h = startHub(t, api, time.Hour, 3*time.Hour)
	h.expire(time.Now())
	for _, s := range h.Sites() {
		if s.Metadata.Name == "gone" && s.Status.State != fleet.Healthy {
			t.Errorf("a site is %s while the hub settles", s.Status.State)
		}
	}
	reports("back").Close()
	eventually(t, "the link is lost", func() bool { return !h.isLinked("back", "a") })
	h.expire(time.Now().Add(2 * time.Hour))
	reports("back")
	h.stores("default", "gone", fleet.Offline, "")
	if after := h.stores("default", "back", fleet.Healthy, "").ResourceVersion; after != before {
		t.Errorf("a site that came back was written: version %s, then %s", before, after)
	}

	// One that has been seen since the start gets no more than the usual grace.
	h.stop()
	h = startHub(t, api, 3*time.Hour, time.Hour)
	reports("back").Close()
	eventually(t, "the link is lost", func() bool { return !h.isLinked("back", "a") })
	h.expire(time.Now().Add(2 * time.Hour))
	h.stores("default", "back", fleet.Offline, "")
}

func testServe(t *testing.T, api *apiservertest.Server) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	port := taken.Addr().(*net.TCPAddr).Port
	_, err = api.Client(t, admin).CoreV1().Services("default").Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: int32(port)}}},
	}, metav1.CreateOptions{})
	must(t, err)
	serve := func(node string) *Hub {
		h, done := newHub(t, api.Config(admin)), make(chan error, 1)
		go func() { done <- h.Serve(t.Context(), node, port) }()
		t.Cleanup(func() { must(t, <-done) })
		return h
	}
	first := serve("one")
	eventually(t, "the port is reported", func() bool { return first.board.List().Has(problem.HubNotServing) })
	taken.Close()
	eventually(t, "the hub serves", func() bool { return first.Ready() && !first.board.List().Has(problem.HubNotServing) })
	eventually(t, "the Service is reported", func() bool { return first.board.List().Has(problem.HubHasPort) })
	second := serve("two")
	eventually(t, "the second hub is reported", func() bool { return second.board.List().Has(problem.SecondHub) })
}

// brokenStatuses fails the requests for statuses while broken is set.
type brokenStatuses struct {
	http.RoundTripper
	broken *atomic.Bool
}

func (b brokenStatuses) RoundTrip(r *http.Request) (*http.Response, error) {
	if b.broken.Load() && strings.HasSuffix(r.URL.Path, "/status") {
		return nil, errors.New("connection refused")
	}
	return b.RoundTripper.RoundTrip(r)
}

func testFailedWrite(t *testing.T, api *apiservertest.Server) {
	var broken atomic.Bool
	broken.Store(true)
	config := api.Config(admin)
	config.Wrap(transport.WrapperFunc(func(next http.RoundTripper) http.RoundTripper { return brokenStatuses{next, &broken} }))
	h := &testHub{Hub: newHub(t, config), t: t, api: api}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- h.Run(ctx, l) }()
	defer func() { cancel(); <-done }()
	eventually(t, "the hub is ready", h.Ready)
	must(t, h.put(admin, "default", "unwritten", "unwritten"))
	eventually(t, "the failure is reported", func() bool { return h.board.List().Has(problem.SitesNotWritten) })
	broken.Store(false)
	h.stores("default", "unwritten", fleet.NeverSeen, "")
	eventually(t, "the problem ends", func() bool { return !h.board.List().Has(problem.SitesNotWritten) })
}

func (h *testHub) isLinked(site, node string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byName[site].clientOf(node) != nil
}
