package forward

import (
	"bytes"
	"compress/gzip"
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

func TestDiscoveryStaysInTheSite(t *testing.T) {
	for _, tt := range []struct {
		path, text string
		passes     bool
	}{
		{"/apis", `{"items": [{"metadata": {"name": "apps"}, "versions": [{"version": "v1"}]}]}`, true},
		{"/apis/", `{"items": [{"metadata": {"name": "../../shop-8/proxy/apis/apps"}}]}`, false},
		{"/api", `{"versions": ["\u002e\u002e/v1"]}`, false},
		{"/api/v1", `resources: [{group: "\x2e\x2e"}]`, false},
		{"/apis/apps/v1", `"` + strings.Repeat("a", maxDiscovery) + `"`, false},
		{"/openapi/v3", `{"paths": {"api/v1": {"serverRelativeURL": "/openapi/v3/api/v1?hash=0A"}}}`, true},
		{"/openapi/v3", `{"paths": {"api/v1": {"serverRelativeURL": "/openapi/v3/%2e%2e"}}}`, false},
		{"/openapi/v3", `{"paths": {"api/v1": {"serverRelativeURL": "/api/v1/secrets"}}}`, false},
	} {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		io.WriteString(w, tt.text)
		w.Close()
		answer, err := CheckDiscovery(http.MethodGet, tt.path, &http.Response{
			StatusCode: http.StatusOK, Header: http.Header{"Content-Encoding": {"gzip"}, "Content-Type": {"application/cbor"}}, Body: io.NopCloser(&packed),
		})
		if (err == nil) != tt.passes {
			t.Errorf("CheckDiscovery(%s, %.80s) = %v; want it to pass: %v", tt.path, tt.text, err, tt.passes)
		} else if tt.passes {
			if got, _ := io.ReadAll(answer.Body); string(got) != tt.text || !cmp.Equal(answer.Header, http.Header{"Content-Type": {"application/json"}}) {
				t.Errorf("%s becomes %s with %v", tt.text, got, answer.Header)
			}
		}
	}
}
