package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func TestGenerations(t *testing.T) {
	p, _ := world(t)
	p.root = t.TempDir()
	dir := filepath.Join(p.root, generation.Dir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for i, text := range []string{"hostname: a\n", "hostname: b\ncairn: {token: abcdefghijklmnop}\n", "hostname: later\n"} {
		s := generation.Store{Dir: dir, Release: "0.1.0", Schema: release.ConfigSchema}
		if i == 2 {
			s.Release, s.Schema = "0.9.0", release.ConfigSchema+1
		}
		if _, err := s.Keep([]config.Source{{Name: "f", Data: []byte(text)}}, time.Unix(1_800_000_000, 0)); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		args string
		code int
		want string
	}{
		{"generations", exitOK, fmt.Sprintf("2           2027-01-15 08:00:00  0.1.0    %-8d3 lines\n", release.ConfigSchema)},
		{"generations", exitOK, "cannot be read by this release"},
		{"show 2", exitOK, "hostname = b\ncairn.token = (secret)\n"},
		{"show", exitFailed, "the newer release 0.9.0"},
		{"diff 1 2", exitOK, "- hostname = a\n+ hostname = b\n+ cairn.token = (secret)\n"},
		{"show 2 --output json", exitOK, `"path": "cairn.token",
    "secret": true
`},
		{"generations --output json", exitOK, `"generation": 2,`},
		{"diff 1 2 --output json", exitOK, `"- hostname = a",`},
		{"diff 4 1", exitFailed, "generation 4 is not kept"},
		{"diff x", exitUsage, "is not a generation"},
	} {
		out, errs, code := cairnctl(t, p, append([]string{"config"}, strings.Fields(tt.args)...)...)
		if code != tt.code || !strings.Contains(out+errs, tt.want) {
			t.Errorf("config %s: exit code %d, %q, %q; want %d, %q", tt.args, code, out, errs, tt.code, tt.want)
		}
	}
}
