package debian

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/build/cache"
)

// localArchive returns an archive with an empty cache, whose mirror and snapshot archive are servers on loopback. The mirror is a
// flat repository without a signature.
func localArchive(t *testing.T, mirror, snapshot http.Handler) *Archive {
	t.Helper()
	if _, err := os.Stat(aptHelper); err != nil {
		t.Skipf("no apt on this machine: %v", err)
	}
	t.Setenv("no_proxy", "127.0.0.1")
	serve := func(h http.Handler) string {
		s := httptest.NewServer(h)
		t.Cleanup(s.Close)
		return s.URL
	}
	c, err := cache.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	a := &Archive{cache: c, arch: "amd64", root: filepath.Join(c.Dir(), "apt"), mirror: serve(mirror), snapshot: serve(snapshot)}
	if err := a.configure("deb [trusted=yes] " + a.mirror + " ./\n"); err != nil {
		t.Fatal(err)
	}
	return a
}

// oneFile serves text at path. With an empty text it has no file.
func oneFile(path, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != path || text == "" {
			http.NotFound(w, r)
			return
		}
		_, _ = io.WriteString(w, text) // the client reports a failure
	}
}

func TestFetchPinned(t *testing.T) {
	const right, wrong = "right", "wrong"
	f := pinnedFile{path: "pool/main/a/a/a_1+ds.tar.gz", sha256: fmt.Sprintf("%x", sha256.Sum256([]byte(right))), sha1: "0123"}
	for _, tt := range []struct {
		name, cached, mirror, snapshot string
		found                          bool
	}{
		{name: "in the cache", cached: right, found: true},
		{name: "damaged in the cache", cached: wrong, mirror: right, found: true},
		{name: "on the mirror", mirror: right, found: true},
		{name: "dropped by the mirror", snapshot: right, found: true},
		{name: "wrong on the mirror", mirror: wrong, snapshot: right, found: true},
		{name: "wrong in the snapshot archive", snapshot: wrong},
		{name: "nowhere"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a := localArchive(t, oneFile("/"+f.path, tt.mirror), oneFile("/file/0123", tt.snapshot))
			file := a.locate(f)
			if tt.cached != "" {
				writeFile(t, a.stored(file), tt.cached)
			}
			_, err := a.fetch(t.Context(), []remoteFile{file})
			got, readErr := os.ReadFile(a.stored(file))
			if tt.found {
				if err != nil || string(got) != right {
					t.Errorf("fetch = %v, and the cache has %q; want %q", err, got, right)
				}
				return
			}
			if readErr == nil {
				t.Errorf("the cache has %q; want nothing", got)
			}
			for _, want := range []string{"a_1+ds.tar.gz", "from " + a.mirror + "/pool/", "from " + a.snapshot + "/file/0123"} {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("fetch = %v; want an error with %q", err, want)
				}
			}
		})
	}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
