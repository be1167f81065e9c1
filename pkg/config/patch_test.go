package config

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func named(name, text string) Source { return Source{Name: name, Data: []byte(text)} }

func TestPatch(t *testing.T) {
	const files = "write_files: [{path: /etc/a, content: a}, {path: /etc/b, content: b}]\n"
	for _, tt := range []struct {
		name, seed, base, snippet string
		want                      string // a config file with the same settings as the seed and the result
		kept, extended            string
	}{
		{
			name: "other keys stay", base: "hostname: till\ncairn: {labels: {a: b}}", snippet: "cairn: {labels: {c: '0421'}, time_zone: UTC}",
			want: "hostname: till\ncairn: {labels: {a: b, c: '0421'}, time_zone: UTC}", kept: "cairn.labels.a hostname",
		},
		{
			name: "as Windows saves them", base: "\ufeffhostname: till # Caf\xe9\r\n", snippet: "\xff\xfer\x00u\x00n\x00_\x00c\x00m\x00d\x00:\x00 \x00a\x00",
			want: "hostname: till\nrun_cmd: [a]", kept: "hostname",
		},
		{name: "no file yet", snippet: "hostname: till", want: "hostname: till"},
		{name: "only a comment", base: "hostname: till", snippet: "# nothing", want: "hostname: till", kept: "hostname"},
		{name: "a key without a value", base: "cairn: {labels: {a: b}}", snippet: "cairn:\n", want: "cairn: {labels: {a: b}}", kept: "cairn"},
		{
			name: "who may log in is replaced", base: "ssh_authorized_keys: ['github:ana', 'github:ben']", snippet: "ssh_authorized_keys: ['github:ana']",
			want: "ssh_authorized_keys: ['github:ana']",
		},
		{
			name: "files by path", base: files, snippet: "write_files: [{path: /etc/c, content: c}, {path: /etc/a, content: new}]",
			want: "write_files: [{path: /etc/a, content: new}, {path: /etc/b, content: b}, {path: /etc/c, content: c}]",
			kept: "entries of write_files", extended: "write_files",
		},
		{
			name: "the seed's files stay", seed: files, snippet: "write_files: [{path: /etc/b, content: \"  new\\n\\n\"}]",
			want: "write_files: [{path: /etc/a, content: a}, {path: /etc/b, content: \"  new\\n\\n\"}]", extended: "write_files",
		},
		{name: "an empty list", seed: files, base: files, snippet: "write_files: []", want: "write_files: []"},
		{
			name: "commands once", base: "run_cmd: a", snippet: "run_cmd: [b]\nboot_cmd: [c]", want: "run_cmd: [a, b]\nboot_cmd: [c]",
			kept: "entries of run_cmd", extended: "run_cmd",
		},
		{name: "a new order", base: "run_cmd: [a, b]", snippet: "run_cmd: [b, a]", want: "run_cmd: [b, a]"},
		{
			name: "arguments by name", base: "cairn: {cluster: {kubelet_args: [max-pods=50, v=2]}}", snippet: "cairn: {cluster: {kubelet_args: [max-pods=60]}}",
			want: "cairn: {cluster: {kubelet_args: [max-pods=60, v=2]}}", kept: "entries of cairn.cluster.kubelet_args", extended: "cairn.cluster.kubelet_args",
		},
		{
			name: "taints by key and effect", base: "cairn: {taints: ['a=1:NoSchedule', 'a:NoExecute']}", snippet: "cairn: {taints: ['a=2:NoSchedule']}",
			want: "cairn: {taints: ['a=2:NoSchedule', 'a:NoExecute']}", kept: "entries of cairn.taints", extended: "cairn.taints",
		},
		{
			name: "an interface is one decision", base: "cairn: {network: {interfaces: {eth0: {addresses: [10.0.0.7/24]}, eth1: {dhcp: true}}}}",
			snippet: "cairn: {network: {interfaces: {eth0: {dhcp: true}}}}",
			want:    "cairn: {network: {interfaces: {eth0: {dhcp: true}, eth1: {dhcp: true}}}}", kept: "cairn.network.interfaces.eth1",
		},
		{
			name: "into a file of k3OS", base: "k3os: {ntpServers: [a.example], unknown: 1}", snippet: "cairn: {ntp_servers: [b.example], time_zone: UTC}",
			want: "cairn: {ntp_servers: [b.example], time_zone: UTC}", kept: "cairn.unknown",
		},
		{
			name: "a file of k3OS", base: "cairn: {time_zone: UTC}", snippet: "k3os: {ntpServers: [a.example], unknown: 1}",
			want: "cairn: {ntp_servers: [a.example], time_zone: UTC}", kept: "cairn.time_zone",
		},
		{
			name: "into a file of cloud-init", base: "fqdn: till\nrun_cmd:\nusers: [{name: root, ssh_authorized_keys: ['github:ana']}]", snippet: "cairn: {time_zone: UTC}",
			want: "hostname: till\nssh_authorized_keys: ['github:ana']\ncairn: {time_zone: UTC}", kept: "hostname ssh_authorized_keys",
		},
		{
			name: "a folded text", base: "write_files:\n- path: /etc/a\n  content: >\n    a\n      b\n\n    c\n", snippet: "hostname: till",
			want: "hostname: till\nwrite_files: [{path: /etc/a, content: \"a\\n  b\\n\\nc\\n\"}]", kept: "write_files",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			seed := named("seed", tt.seed)
			p, err := Patch([]Source{seed}, named("base", tt.base), named("snippet", tt.snippet))
			if err != nil {
				t.Fatal(err)
			}
			got, _, err := Merge([]Source{seed, {Name: "result", Data: p.Text}})
			want, _, wrong := Merge([]Source{named("want", tt.want)})
			if err != nil || wrong != nil {
				t.Fatalf("%v, %v in\n%s", err, wrong, p.Text)
			}
			if d := cmp.Diff(want, got); d != "" {
				t.Errorf("%s\nin\n%s", d, p.Text)
			}
			if kept, extended := strings.Join(p.Kept, " "), strings.Join(p.Extended, " "); kept != tt.kept || extended != tt.extended {
				t.Errorf("kept %q, extended %q; want %q, %q", kept, extended, tt.kept, tt.extended)
			}
		})
	}
}

func TestPatchKeepsComments(t *testing.T) {
	const base = "#cloud-config\n\n# By the door.\nhostname: till # since May\ncairn:\n  # For the reports.\n  time_zone: UTC # not local\n\n# The end.\n"
	p, err := Patch(nil, named("base", base), named("snippet", "cairn:\n  time_zone: Europe/Berlin\n  # The shop's number.\n  labels: {store: 0421}\n"))
	const want = "#cloud-config\n\n# By the door.\nhostname: till # since May\ncairn:\n  # For the reports.\n  time_zone: Europe/Berlin # not local\n" +
		"  # The shop's number.\n  labels:\n    store: 0421\n\n# The end.\n"
	if d := cmp.Diff(want, string(p.Text)); err != nil || d != "" {
		t.Errorf("Patch: %v\n%s", err, d)
	}
}

func TestPatchRefuses(t *testing.T) {
	for _, tt := range [][3]string{
		{"k3os: {labels: {a: b}}", "\ncairn: {lables: {a: b}}", "snippet:2: cairn.lables"},
		{"hostname: till", "{", "snippet:1"},
		{"{", "hostname: till", "base:1"},
	} {
		if _, err := Patch(nil, named("base", tt[0]), named("snippet", tt[1])); err == nil || !strings.HasPrefix(err.Error(), tt[2]) {
			t.Errorf("Patch(%q, %q) = %v; want %s", tt[0], tt[1], err, tt[2])
		}
	}
}

func TestOverridden(t *testing.T) {
	file := named("new", "hostname: till\nssh_authorized_keys: []\ncairn: {labels: {a: one, b: two, c: three}, share_images: false}")
	later := []Source{named("a", "hostname: till\ncairn: {labels: {a: other, d: four}}"), named("b", "ssh_authorized_keys: ['github:ben']\ncairn:\n  share_images: true")}
	var got []string
	for _, p := range Overridden(file, later) {
		got = append(got, strings.TrimSuffix(p.String(), ": "+p.Message))
	}
	if d := cmp.Diff([]string{"b:1: ssh_authorized_keys", "a:2: cairn.labels.a", "b:3: cairn.share_images"}, got); d != "" {
		t.Error(d)
	}
}

func TestDifferenceOfKeys(t *testing.T) {
	from := &Config{SSHAuthorizedKeys: []string{key, "github:ana"}}
	to := &Config{SSHAuthorizedKeys: []string{"github:ana", "https://ana:hunter2@keys.example.com/hunter2"}}
	want := []string{"- ssh_authorized_keys = ssh-ed25519 SHA256:vbaeQSdG/2jVfZPg+MG1sMHaEzNSk2Wpg8jGwqe4iM4 till@store", "+ ssh_authorized_keys = the keys at keys.example.com"}
	if d := cmp.Diff(want, Difference(from, to)); d != "" {
		t.Error(d)
	}
}
