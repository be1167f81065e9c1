package site

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http/httpproxy"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

var (
	hubKey  = fleet.KeyOf(bytes.Repeat([]byte{1}, 32))
	siteKey = fleet.KeyOf(bytes.Repeat([]byte{2}, 32))
	secret  = strings.Repeat("hunter2x", 4)
)

func tokenOf(hub fleet.Key) string { return "K10" + string(hub.Fingerprint()) + "::q7w2ke:" + secret }

// hub is a small hub on the loopback address.
type hub struct {
	*httptest.Server
	links   *tunnel.Links
	hello   atomic.Pointer[fleet.Hello]
	peer    atomic.Value // a fleet.Fingerprint
	refusal atomic.Int32 // the status with which it answers; 0: none
}

func startHub(t *testing.T) *hub {
	h := &hub{links: tunnel.NewLinks(slog.New(slog.DiscardHandler))}
	accept := h.links.Handler(func(*http.Request) (string, bool) { return "site", true })
	h.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var hello fleet.Hello
		peer, err := fleet.PeerOf(*r.TLS)
		if json.Unmarshal([]byte(r.Header.Get(fleet.HelloHeader)), &hello) != nil || err != nil || r.URL.Path != fleet.LinkPath {
			t.Errorf("the site asks for %s with %v, and its key is %v", r.URL, r.Header, err)
		}
		h.hello.Store(&hello)
		h.peer.Store(peer)
		if code := h.refusal.Load(); code != 0 {
			http.Error(w, "not \x1b[2Jtoday"+strings.Repeat("!", 1<<10), int(code))
			return
		}
		accept.ServeHTTP(w, r)
	}))
	certificate, err := hubKey.Certificate()
	if err != nil {
		t.Fatal(err)
	}
	h.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}, ClientAuth: tls.RequireAnyClientCert}
	h.Config.ErrorLog = log.New(io.Discard, "", 0)
	h.StartTLS()
	t.Cleanup(func() { h.links.Close(); h.Close() })
	return h
}

func (h *hub) ask(t *testing.T, method, path, body string) *http.Response {
	t.Helper()
	r, _ := http.NewRequestWithContext(t.Context(), method, "http://site"+path, strings.NewReader(body))
	answer, err := h.links.RoundTrip("site", r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { answer.Body.Close() })
	return answer
}

// startSite runs a site that hurries.
func startSite(t *testing.T, o Options) *Site {
	o.Key, o.Pause, o.Interval = siteKey, 20*time.Millisecond, max(o.Interval, time.Millisecond)
	if o.Token == "" {
		o.Token = tokenOf(hubKey)
	}
	s, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() { s.Run(t.Context()); close(done) }()
	t.Cleanup(func() { <-done })
	return s
}

// shows waits for a state, and returns all that the status then says of the hub.
func shows(t *testing.T, s interface{ Hub() status.Hub }, want status.HubState) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var got status.Hub
	if retry.Poll(ctx, time.Millisecond, func(context.Context) bool { got = s.Hub(); return got.State == want }) != nil {
		t.Fatalf("Hub() = %+v; want the state %s", got, want)
	}
	st := status.Status{Hub: &got}
	st.Conclude(time.Now())
	text := fmt.Sprint(st.Hub, st.Problems.Codes(), st.Problems)
	if !st.Verdict.Healthy || strings.Contains(text, "hunter2") || strings.Contains(text, "\x1b") || len(text) > 1000 {
		t.Errorf("the status is %v, with %q; want a healthy one with short, plain text and no secret", st.Verdict, text)
	}
	return text
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q lacks %q", text, part)
		}
	}
}

func TestFromApprovalToReports(t *testing.T) {
	h := startHub(t)
	var calls atomic.Int64
	var ready atomic.Bool
	s := startSite(t, Options{URL: h.URL, Node: "server-1", Report: func(context.Context) fleet.Report {
		aging := problem.BackupOverdue.New("", "the last backup left %dm ago", calls.Add(1))
		return fleet.Report{Machines: []fleet.Machine{{Name: "server-1", Ready: ready.Load()}}, Problems: on("server-1", problem.List{aging})}
	}})
	h.ask(t, "PUT", fleet.StandingPath, `{"protocol": 1, "new": true}`)
	contains(t, shows(t, s, status.HubWaiting), "HubApprovalPending", "`cairnctl fleet approve "+siteKey.Fingerprint().Code()+" --name NAME`")
	want := fleet.Hello{Oldest: 1, Newest: 1, Token: "q7w2ke:" + secret, Node: "server-1"}
	if got := *h.hello.Load(); got != want || h.peer.Load() != siteKey.Fingerprint() || calls.Load() > 0 {
		t.Errorf("the hub has %+v from %v, and %d reports were made; want %+v, and none", got, h.peer.Load(), calls.Load(), want)
	}
	if got := h.ask(t, "PUT", fleet.StandingPath, `{"protocol": 1, "name": "shop-0421"}`).StatusCode; got != http.StatusNoContent {
		t.Errorf("the site answers a standing with %d", got)
	}
	contains(t, shows(t, s, status.HubConnected), h.URL+" as shop-0421: connected []")

	lines := bufio.NewScanner(h.ask(t, "GET", fleet.ReportsPath, "").Body)
	lines.Scan()
	contains(t, lines.Text(), `"ready":false`, "1m ago")
	_ = retry.Poll(t.Context(), time.Millisecond, func(context.Context) bool { return calls.Load() > 20 })
	ready.Store(true)
	lines.Scan() // the age alone has caused no report
	contains(t, lines.Text(), `"ready":true`)

	h.refusal.Store(http.StatusServiceUnavailable)
	h.links.Close()
	contains(t, shows(t, s, status.HubUnreachable), "as shop-0421: not connected", "HubUnreachable")
}

func TestRefusedSiteReturns(t *testing.T) {
	h := startHub(t)
	h.refusal.Store(http.StatusForbidden)
	s := startSite(t, Options{URL: h.URL})
	contains(t, shows(t, s, status.HubTokenRefused), "HubTokenRefused", "today")
	h.refusal.Store(http.StatusTooManyRequests)
	contains(t, shows(t, s, status.HubUnreachable), "429 Too Many Requests")
	h.refusal.Store(0)
	h.ask(t, "PUT", fleet.StandingPath, `{"protocol": 1}`)
	shows(t, s, status.HubWaiting)
}

func TestAnotherKeyGetsNoToken(t *testing.T) {
	h := startHub(t)
	contains(t, shows(t, startSite(t, Options{URL: h.URL, Token: tokenOf(siteKey)}), status.HubKeyWrong), "HubKeyWrong")
	if hello := h.hello.Load(); hello != nil {
		t.Errorf("the wrong hub has got %+v", hello)
	}
	web := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a web server has got the token") }))
	web.Config.ErrorLog = log.New(io.Discard, "", 0)
	web.StartTLS()
	t.Cleanup(web.Close)
	shows(t, startSite(t, Options{URL: web.URL}), status.HubKeyWrong)
}

func TestHubThatMisbehaves(t *testing.T) {
	h := startHub(t)
	var calls atomic.Int64
	s := startSite(t, Options{URL: h.URL, Interval: time.Hour, Report: func(context.Context) fleet.Report { calls.Add(1); return fleet.Report{} }})
	for _, standing := range []string{
		`{"protocol": 2, "name": "a"}`, `{"name": "a"}`, `{"protocol": 1, "name": "\u001b[2J"}`, `[`,
		`{"protocol": 1, "name": "` + strings.Repeat("a", maxName+1) + `"}`, `{"protocol": 1, "x": "` + strings.Repeat("a", maxStanding) + `"}`,
	} {
		if got := h.ask(t, "PUT", fleet.StandingPath, standing).StatusCode; got != http.StatusBadRequest {
			t.Errorf("the site answers %.40s with %d", standing, got)
		}
		shows(t, s, status.HubUnreachable)
	}
	for range 20 {
		line, _ := bufio.NewReader(h.ask(t, "GET", fleet.ReportsPath, "").Body).ReadString('\n')
		contains(t, line, `{"machines":[]}`)
	}
	if calls.Load() != 1 {
		t.Errorf("20 requests have caused %d inspections of the machine; want 1", calls.Load())
	}
}

// startProxy runs an HTTP proxy that wants a login, and carries connections for hub.test:443 to h.
func startProxy(t *testing.T, h *hub) (address string) {
	p := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("Authorization", r.Header.Get("Proxy-Authorization"))
		if user, password, _ := r.BasicAuth(); user != "shop" || password != "hunter2@" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		if r.Method != http.MethodConnect || r.RequestURI != "hub.test:443" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		far, err := net.Dial("tcp", h.Listener.Addr().String())
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		defer far.Close()
		near, _, _ := http.NewResponseController(w).Hijack()
		defer near.Close()
		fmt.Fprint(near, "HTTP/1.1 200 Connection established\r\n\r\n")
		go io.Copy(near, far)
		_, _ = io.Copy(far, near)
	}))
	t.Cleanup(p.Close)
	return p.Listener.Addr().String()
}

// environment is http.ProxyFromEnvironment for other variables than this process has.
func environment(proxy, noProxy string) func(*http.Request) (*url.URL, error) {
	choose := (&httpproxy.Config{HTTPSProxy: proxy, NoProxy: noProxy}).ProxyFunc()
	return func(r *http.Request) (*url.URL, error) { return choose(r.URL) }
}

func TestProxy(t *testing.T) {
	h := startHub(t)
	address := startProxy(t, h)
	for proxy, want := range map[string]string{
		"http://shop:hunter2@" + address: "the proxy " + address + ": it answers 407", "ftp://shop:hunter2@" + address: "must begin with http",
	} {
		s := startSite(t, Options{URL: "https://hub.test", Proxy: environment(proxy, "")})
		contains(t, shows(t, s, status.HubUnreachable), want)
	}
	s := startSite(t, Options{URL: "https://hub.test/", Proxy: environment("http://shop:hunter2%40@"+address, "other.test")})
	h.ask(t, "PUT", fleet.StandingPath, `{"protocol": 1, "name": "a"}`)
	shows(t, s, status.HubConnected)
}

func TestNoProxy(t *testing.T) {
	noNames := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, io.EOF }}
	proxy := environment("http://shop:hunter2%40@"+startProxy(t, startHub(t)), ".test")
	s := startSite(t, Options{URL: "https://hub.test", Proxy: proxy, Dialer: net.Dialer{Resolver: noNames}})
	contains(t, shows(t, s, status.HubUnreachable), "lookup hub.test")
}
