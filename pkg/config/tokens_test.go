package config

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

// TestFirstServersToken: a short token is refused where a person gives it to a first server, and the message says how to make a
// longer one and not the token.
func TestFirstServersToken(t *testing.T) {
	const (
		long         = ", so it must have at least 16 characters; make one with `head -c 18 /dev/urandom | base64`"
		problem      = "it admits servers, which get all of the cluster's secrets" + long
		agentProblem = "it admits agents, which get the secrets of their pods" + long
	)
	for _, tt := range []struct {
		name, document, line, want string
	}{
		{"short", "cairn:\n  token: hunter2\n", "", "seed:2: cairn.token: " + problem},
		{"15", "cairn: {token: 123456789012345}\n", "", "seed:1: cairn.token: " + problem},
		{"16", "cairn: {token: 1234567890123456}\n", "", ""},
		{"the README's", "cairn: {token: a-secret-of-this-shop}\n", "", ""},
		{"short, whole", "cairn: {token: '" + pin + "::server:hunter2'}\n", "", "seed:1: cairn.token: " + problem},
		{"by line", "#\n", "cairn.token=hunter2", "kernel command line: cairn.token: " + problem},
		{"role server", "cairn: {role: server, token: hunter2}\n", "", "seed:1: cairn.token: " + problem},
		{"k3s_args", "cairn:\n  k3s_args: [server, --token=hunter2]\n", "", "seed:2: cairn.k3s_args[1]: " + problem},
		{"agents'", "cairn: {agent_token: hunter2}\n", "", "seed:1: cairn.agent_token: " + agentProblem},
		{"agents' in k3s_args", "cairn:\n  k3s_args: [server, --agent-token=hunter2]\n", "", "seed:2: cairn.k3s_args[1]: " + agentProblem},
		{"one for all", "cairn: {token: 1234567890123456, agent_token: 1234567890123456}\n", "",
			"seed:1: cairn.agent_token: must differ from cairn.token, which admits servers"},
		{"on an agent", "cairn: {server_url: 'https://a', token: a, agent_token: 1234567890123456}\n", "",
			"seed:1: cairn.agent_token: belongs on the first server only; a machine of the role agent joins by cairn.token"},
		{"joins", "cairn: {server_url: 'https://a', token: hunter2}\n", "", ""},
		{"a server joins", "cairn: {role: server, server_url: 'https://a', token: hunter2}\n", "", ""},
		{"k3OS", "k3os: {token: hunter2}\n", "", ""},
		{"k3OS's arguments", "k3os: {k3s_args: [server, --token, hunter2]}\n", "", ""},
		{"k3OS by line", "#\n", "k3os.token=hunter2", ""},
		{"Cairn's over k3OS's", "k3os: {token: hunter22}\n", "cairn.token=hunter2", "kernel command line: cairn.token: " + problem},
	} {
		c, document, err := Merge([]Source{{Name: "seed", Data: []byte(tt.document)}, CommandLine(cmdline.Parse(tt.line))})
		got := ""
		if err != nil {
			got = err.Error()
		}
		if got != tt.want || err != nil && c != nil {
			t.Errorf("%s: Merge: %q; want %q", tt.name, got, tt.want)
		}
		if err != nil {
			continue
		}
		if _, err := Parse("merged", document); err != nil {
			t.Errorf("%s: Parse of the merged config file: %v", tt.name, err)
		}
	}
	// A machine that has run with a short token starts again.
	if _, err := Parse("last good", []byte("cairn: {token: hunter2}\n")); err != nil {
		t.Errorf("Parse: %v", err)
	}
}

func TestWarnings(t *testing.T) {
	for _, tt := range []struct {
		name, document, line string
		want                 []string // how each one begins
	}{
		{"none", "cairn: {token: 1234567890123456}\n", "hostname=a", nil},
		{"no encryption", "cairn: {encryption: {tpm: false}}\n", "", nil},
		{"agent publishes", "cairn:\n  server_url: https://a\n  token: '" + pin + "::node:hunter2'\n  labels:\n    " + PublishLabel + ": 'true'\n", "",
			[]string{"seed:5: cairn.labels." + PublishLabel + ": an agent may not"}},
		{"server publishes", "cairn: {labels: {" + PublishLabel + ": 'true'}}\n", "", nil},
		{"joins with a short one", "cairn: {server_url: 'https://a', token: hunter2}\n", "", []string{"seed:1: cairn.token: a plain secret"}},
		{"joins with a whole one", "cairn: {server_url: 'https://a', token: '" + pin + "::server:hunter2'}\n", "", nil},
		{"joins with a truncated one", "cairn: {server_url: 'https://a', token: '" + pin + "::agent:" + strings.Repeat("a", 31) + "'}\n", "",
			[]string{"seed:1: cairn.token: the end of the token is missing"}},
		{"joins with a generated one", "cairn: {server_url: 'https://a', token: '" + pin + "::agent:" + token.Derive(nil, nil) + "'}\n", "", nil},
		{"joins with a chosen one", "cairn: {server_url: 'https://a', token: '" + pin + "::config:1234567890123456'}\n", "", nil},
		{"short", "k3os: {token: hunter2}\n", "", []string{"seed:1: k3os.token: it admits servers"}},
		{"line", "#\n", "cairn.token=1234567890123456", []string{"kernel command line: cairn.token: whoever can"}},
		{"agents' in the line", "#\n", "cairn.agent_token=1234567890123456", []string{"kernel command line: cairn.agent_token: whoever can"}},
		{"line, as an agent", "cairn: {server_url: 'https://a'}\n", "k3os.token=1234567890123456", []string{"kernel command line: k3os.token: whoever can", "kernel command line: k3os.token: a plain"}},
		{"line, overridden", "cairn: {token: 1234567890123456}\n", "cairn.token=6543210987654321", []string{"kernel command line: cairn.token: whoever can"}},
		{"line, as k3s's argument", "#\n", "k3os.k3s_args=server k3os.k3s_args=--token=hunter2", []string{"kernel command line: k3os.k3s_args[1]: whoever can", "kernel command line: k3os.k3s_args[1]: it admits"}},
	} {
		line := cmdline.Parse(tt.line)
		all := []Source{CommandLine(line), {Name: "seed", Data: []byte(tt.document)}}
		if _, _, err := Merge(all); err != nil {
			t.Errorf("%s: %v", tt.name, err)
			continue
		}
		var got []string
		for _, w := range Warnings(all) {
			got = append(got, w.String())
		}
		if len(got) != len(tt.want) {
			t.Errorf("%s: %q; want %q", tt.name, got, tt.want)
			continue
		}
		for i := range got {
			if !strings.HasPrefix(got[i], tt.want[i]) || strings.Contains(got[i], "hunter2") || strings.Contains(got[i], "1234567890123456") {
				t.Errorf("%s: %q; want %q", tt.name, got, tt.want)
			}
		}
	}
}
