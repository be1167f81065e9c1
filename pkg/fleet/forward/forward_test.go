package forward

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"
)

func TestSiteGetsAndSetsNothingOfTheUser(t *testing.T) {
	for code, want := range map[int]int{200: 200, 304: 304, 404: 404, 101: 502, 302: 502, 307: 502, 999: 502} {
		r, w := httptest.NewRequest(http.MethodGet, "/any?watch=1", nil), httptest.NewRecorder()
		r.Header = http.Header{
			"Accept": {"text/html"}, "Authorization": {"Bearer secret"}, "Cookie": {"login=secret"}, "X-Forwarded-Access-Token": {"secret"},
			protocols: {"base64url.bearer.authorization.k8s.io.c2VjcmV0"}, UpgradeHeader: {"websocket"}, "Cairn-Level": {"admin"},
		}
		ToLink(w, r, "/proxy/api", func(out *http.Request) (*http.Response, error) {
			if !cmp.Equal(out.Header, http.Header{"Accept": {"text/html"}, "User-Agent": {""}}) || out.URL.String() != "http://site/proxy/api?watch=1" {
				t.Errorf("the site gets %s with %v", out.URL, out.Header)
			}
			return &http.Response{StatusCode: code, Body: http.NoBody, Trailer: http.Header{"Set-Cookie": {"a=b"}}, Header: http.Header{
				"Content-Type": {"text/html"}, "Set-Cookie": {"a=b"}, "Location": {"/api/v1/secrets"}, "Refresh": {"0; /"}, "Www-Authenticate": {"Basic"},
				"Content-Security-Policy": {"default-src *"}, "Access-Control-Allow-Origin": {"*"},
			}}, nil
		})
		w.Header().Del("Content-Type")
		header := http.Header{"Content-Security-Policy": {"sandbox"}, "X-Content-Type-Options": {"nosniff"}}
		if w.Code != want || !cmp.Equal(w.Header(), header) {
			t.Errorf("the site's %d becomes %d with %v; want %d with %v", code, w.Code, w.Header(), want, header)
		}
	}
}

func TestBrokenAnswerIsNotWhole(t *testing.T) {
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ToLink(w, r, "/proxy/api", func(*http.Request) (*http.Response, error) {
			body := io.MultiReader(strings.NewReader("half a log"), iotest.ErrReader(errors.New("the link has ended")))
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)}, nil
		})
	}))
	defer hub.Close()
	answer, err := hub.Client().Get(hub.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if text, err := io.ReadAll(answer.Body); err == nil {
		t.Errorf("read %q without an error", text)
	}
}
