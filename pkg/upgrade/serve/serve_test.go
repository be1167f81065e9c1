package serve

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestAddresses(t *testing.T) {
	one := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 80}
	if got := Addresses(one); !slices.Equal(got, []string{"192.0.2.1:80"}) {
		t.Errorf("Addresses(%v) = %q", one, got)
	}
	for _, address := range Addresses(&net.TCPAddr{IP: net.IPv6zero, Port: 8080}) {
		if strings.HasPrefix(address, "127.") || !strings.HasSuffix(address, ":8080") {
			t.Errorf("reachable on all addresses: %s", address)
		}
	}
}

func TestHandler(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "chunks/0a0b"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "chunks/0a0b/x.cacnk"), []byte("0123456789"), 0o644); err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(handler(dir))
	defer s.Close()
	for _, tt := range []struct {
		path, ranges string
		code         int
		body         string
	}{
		{"/chunks/0a0b/x.cacnk", "", http.StatusOK, "0123456789"},
		{"/chunks/0a0b/x.cacnk", "bytes=4-6", http.StatusPartialContent, "456"},
		{"/chunks/0a0b/x.cacnk", "bytes=7-", http.StatusPartialContent, "789"},
		{"/chunks/0a0b/", "", http.StatusNotFound, ""},
		{"/", "", http.StatusNotFound, ""},
		{"/../secret", "", http.StatusNotFound, ""},
		{"/chunks/none", "", http.StatusNotFound, ""},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.URL+tt.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if tt.ranges != "" {
			req.Header.Set("Range", tt.ranges)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != tt.code || tt.body != "" && string(body) != tt.body {
			t.Errorf("GET %s %s: %d %q, %v; want %d %q", tt.path, tt.ranges, resp.StatusCode, body, err, tt.code, tt.body)
		}
	}
}
