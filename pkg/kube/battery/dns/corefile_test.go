package dns

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/coredns/caddy/caddyfile"
)

var options = Options{Addresses: []netip.Addr{netip.MustParseAddr("10.43.0.10")}, Domain: "cluster.local"}

func TestForward(t *testing.T) {
	for override, ours := range map[string]bool{"log": true, "forward example.com 1.1.1.1": true, "# forward . x": true, "log\n forward . 1.1.1.1": false} {
		in := inputs{upstreams: []string{"10.0.0.1"}, custom: map[string]string{"a.override": override}}
		if text := options.corefile(in, imported(in.custom)); strings.Contains(text, "forward . 10.0.0.1") != ours {
			t.Errorf("with %q, want our forward: %v; got\n%s", override, ours, text)
		}
	}
}

// FuzzPrepare expects that no block listens on all addresses of the machine.
func FuzzPrepare(f *testing.F) {
	for _, seed := range []string{"a {\nlog\n}\nb:53 { # two\nhosts {\n}\n}", "a { log }", "a\nlog", "a\nhosts {\n}", "}", "a {"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		prepared, err := options.prepare("a.server", text)
		if err != nil {
			return
		}
		blocks, err := caddyfile.Parse("a.server", strings.NewReader(prepared), nil)
		for _, b := range blocks {
			if err == nil && len(b.Tokens["bind"]) == 0 {
				t.Errorf("%q became %q, and %v is not bound", text, prepared, b.Keys)
			}
		}
	})
}

func TestRefused(t *testing.T) {
	for text, want := range map[string]string{"hosts {\n}": ".server", "forward . 10.43.0.10": "circle", "}\n. {": "braces"} {
		if _, err := options.prepare("a.override", text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("prepare(%q) = %v; want %q", text, err, want)
		}
	}
}
