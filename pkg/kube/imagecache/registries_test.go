package imagecache

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestRegistryAnswers(t *testing.T) {
	const silent, closed = 0, -1
	host := func(status int) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if status == silent {
				<-r.Context().Done()
				return
			}
			w.WriteHeader(status)
		}))
		t.Cleanup(s.Close)
		if status == closed {
			s.Close()
		}
		return s.URL
	}
	for _, tt := range []struct {
		name             string
		mirror, registry int
		want             bool
	}{
		{"it has the image", closed, http.StatusOK, true},
		{"it has no such tag", closed, http.StatusNotFound, true},
		{"it wants a login", closed, http.StatusUnauthorized, true},
		{"its mirror is silent", silent, http.StatusOK, true},
		{"only its mirror answers", http.StatusForbidden, silent, true},
		{"connections are refused", closed, closed, false},
		{"packets vanish", silent, silent, false},
		{"a mirror has no uplink", http.StatusBadGateway, closed, false},
		{"it limits the rate", closed, http.StatusTooManyRequests, false},
	} {
		dir := t.TempDir()
		neighbours := host(http.StatusNotFound) // the mirror of share_images has no say about names
		hosts := fmt.Sprintf("server = %q\n[host.%q]\ncapabilities = ['pull']\n[host.%q]\ncapabilities = ['pull', 'resolve']\n", host(tt.registry), neighbours, host(tt.mirror))
		must(t, os.Mkdir(filepath.Join(dir, "shop.test"), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, "shop.test", "hosts.toml"), []byte(hosts), 0o600))
		limit := time.Minute
		if !tt.want {
			limit = 200 * time.Millisecond
		}
		if got := (Registries{HostsDir: dir}).answer(t.Context(), parsed(t, "shop.test/till"), limit); got != tt.want {
			t.Errorf("%s: answer() = %t; want %t", tt.name, got, tt.want)
		}
	}
}
