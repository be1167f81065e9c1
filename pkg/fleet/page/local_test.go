package page

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/fleet"
)

func TestLocal(t *testing.T) {
	asked := make(chan string, 8)
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked <- r.Method + " " + r.URL.String() + r.Header.Get("Impersonate-User") + r.Header.Get("Cookie")
		w.Header().Set("Set-Cookie", "a=b")
		switch r.URL.Query().Get("q") {
		case "redirect":
			http.Redirect(w, r, "/api/v1/secrets", http.StatusFound)
		case "refuse":
			w.WriteHeader(http.StatusUnauthorized)
		default:
			healthy(2).ServeHTTP(w, r)
		}
	}))
	defer hub.Close()
	server, _ := url.Parse(hub.URL)
	address := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8080}
	l := NewLocal(address, hub.Client(), server)
	const page = "GET " + fleet.PagePath
	for _, tt := range []struct {
		method, target string
		status         int
		asks           string
	}{
		{"GET", l.URL(), 200, page},
		{"GET", l.URL() + "?site=gone&watch=1", 404, page + "?site=gone"},
		{"GET", l.URL() + "?q=redirect", 502, page + "?q=redirect"},
		{"GET", l.URL() + "?q=refuse", 502, page + "?q=refuse"},
		{"POST", l.URL(), 405, ""},
		{"GET", "http://127.0.0.1:8080/", 403, ""},
		{"GET", NewLocal(address, hub.Client(), server).URL(), 403, ""},
		{"GET", l.URL() + "/../tokens", 403, ""},
		{"GET", strings.Replace(l.URL(), "127.0.0.1", "rebound.example", 1), 403, ""},
	} {
		w, r, got := httptest.NewRecorder(), httptest.NewRequest(tt.method, tt.target, nil), ""
		r.Header.Set("Impersonate-User", "admin")
		r.Header.Set("Cookie", "c=d")
		l.ServeHTTP(w, r)
		for len(asked) > 0 {
			got += <-asked
		}
		if w.Code != tt.status || got != tt.asks || w.Header().Get("Set-Cookie") != "" || strings.Contains(w.Body.String(), l.path) {
			t.Errorf("%s %s = %d %v, and asks %q; want %d and %q", tt.method, tt.target, w.Code, w.Header(), got, tt.status, tt.asks)
		}
		if w.Code == 200 && len(w.Header().Values(policyHeader)) != 2 {
			t.Errorf("the hub's policy is lost: %v", w.Header())
		}
	}
	hub.Close()
	if w := get(l, l.URL()); w.Code != http.StatusBadGateway {
		t.Errorf("without a hub: %d", w.Code)
	}
}
