package migrate

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

func TestAccountKey(t *testing.T) {
	m, other := oldServer(t), oldServer(t)
	block, err := firstBlock(m.path(accountKey))
	must(t, err)
	key, err := x509.ParseECPrivateKey(block.Bytes)
	must(t, err)
	before := m.files(t)

	must(t, m.Convert())
	must(t, other.Convert())
	pair, err := tls.LoadX509KeyPair(m.path(accountCert), m.path(accountPair))
	must(t, err)
	if !key.Equal(pair.PrivateKey.(*ecdsa.PrivateKey)) || pair.Leaf.CheckSignatureFrom(pair.Leaf) != nil {
		t.Error("the CA has another key, or is no CA")
	}
	converted := m.files(t)
	if converted[accountKey] != before[accountKey] {
		t.Error("the key is gone during the trial")
	}
	if converted[accountPair] != other.files(t)[accountPair] {
		t.Error("two servers of one cluster have different CAs")
	}

	m.put(t, accountPair, "rotated")
	must(t, m.Convert())
	must(t, m.Finish())
	if files := m.files(t); files[accountPair] != "rotated" || files[accountKey] != "" {
		t.Errorf("the CA is %q and the key %q; want the rotated CA alone", files[accountPair], files[accountKey])
	}
}

func TestAgentGetsNoKey(t *testing.T) {
	m := machineWith(t, map[string]string{sources.Owner: newConfig, seedFile: newConfig})
	must(t, m.Convert())
	must(t, m.Finish())
	if files := m.files(t); len(files) != 3 || files[formatFile] != "2\n" {
		t.Errorf("the agent has %q; want its config files and the format", files)
	}
}

func TestUpgradeHistory(t *testing.T) {
	const second = historyDir + "/history/000002-0.0.3.json"
	m := oldServer(t)
	wantOutcomes := func(when string, want ...history.Verdict) {
		t.Helper()
		all, err := m.history(t).Attempts()
		must(t, err)
		var got []history.Verdict
		for _, a := range slices.Backward(all) {
			got = append(got, a.Verdict)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: outcomes %q; want %q", when, got, want)
		}
	}
	m.put(t, second, `{"id": "000002-0.0.3", "to": {"version": "0.0.3"}, "slot": "b"}`)
	must(t, m.Convert())
	wantOutcomes("on trial", history.RolledBack, history.Pending)

	must(t, m.history(t).Close("000002-0.0.3", history.End{Verdict: history.RolledBack}))
	must(t, m.HandBack())
	for _, name := range []string{firstAttempt, second} {
		if text := m.files(t)[name]; !strings.Contains(text, `"verdict": "rolled-back"`) {
			t.Errorf("the earlier release finds no verdict in %s", text)
		}
	}

	m.put(t, historyDir+"/history/000003-0.0.4.json", `{"id": "000003-0.0.4", "to": {"version": "0.0.4"}, "slot": "b", "verdict": "abandoned"}`)
	m.put(t, historyDir+"/history/000004-0.0.4.json", `{"id": "0000`)
	must(t, m.Convert())
	must(t, m.Finish())
	wantOutcomes("after a second upgrade", history.RolledBack, history.RolledBack, history.Abandoned)
	if text := m.files(t)[firstAttempt]; strings.Contains(text, "verdict") {
		t.Errorf("the verdict is still in %s", text)
	}
}

func TestRenameAuthorities(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"block", oldConfig, newConfig},
		{"list below", "cairn:\r\n  network:\r\n    authorities:\r\n    - a\r\n", "cairn:\r\n  network:\r\n    ca_certs:   \r\n    - a\r\n"},
		{"flow", `{hostname: "käse", cairn: {network: {authorities: []}}}`, `{hostname: "käse", cairn: {network: {ca_certs:    []}}}`},
		{"JSON", "\ufeff" + `{"cairn":{"network":{"authorities":[]}}}`, "\ufeff" + `{"cairn":{"network":{"ca_certs":   []}}}`},
		{"k3OS", "k3os: {network: {authorities: []}}", "k3os: {network: {ca_certs:    []}}"},
		{name: "converted", text: newConfig},
		{name: "another key", text: "cairn: {labels: {authorities: x}}"},
		{name: "in a file", text: "write_files:\n- content: |\n    cairn:\n      network:\n        authorities: []\n"},
		{name: "comment", text: "# authorities: []\n"},
		{name: "no YAML", text: "cairn: {network: {authorities: ["},
	} {
		if got, want := string(Config([]byte(tt.text))), cmp.Or(tt.want, tt.text); got != want {
			t.Errorf("%s: Config(%q) = %q; want %q", tt.name, tt.text, got, want)
		}
	}
}

func TestConfigFiles(t *testing.T) {
	m := oldServer(t)
	merged := func() (*config.Config, error) {
		all, _, err := sources.Find(m.Root, cmdline.Line{})
		must(t, err)
		c, _, err := config.Merge(all)
		return c, err
	}
	wantFiles := func(when, want string) {
		t.Helper()
		if _, err := merged(); err != nil {
			t.Errorf("%s: %v", when, err)
		}
		if files := m.files(t); files[seedFile] != want || files[sources.Owner] != want {
			t.Errorf("%s: the seed is %q and the owner's file %q; want %q", when, files[seedFile], files[sources.Owner], want)
		}
	}
	if _, err := merged(); err == nil {
		t.Fatal("this release reads format 1 without a migration")
	}
	must(t, m.Convert())
	wantFiles("on trial", oldConfig)

	m.put(t, sources.Owner, "cairn: {labels: {shop: new}}")
	if c, err := merged(); err != nil || c.Cairn.Labels["shop"] != "new" {
		t.Errorf("a file that was changed on trial is not read: %v", err)
	}
	m.put(t, sources.Owner, oldConfig)

	m.put(t, sources.Trial, newConfig) // it hides the owner's file
	must(t, m.Finish())
	m = machineWith(t, m.files(t))
	wantFiles("after the next boot", newConfig)
}

func TestGenerations(t *testing.T) {
	m := oldServer(t)
	must(t, m.Convert())
	must(t, m.Convert())
	if g, c, _, err := m.generations().Use(config.Source{}); c == nil || g.Number != 3 || g.Release != "0.0.1" {
		t.Errorf("on trial: Use() = %+v, %v; want one converted copy of the newest generation", g, err)
	}
	old, err := m.oldGenerations().List()
	must(t, err)
	if len(old[0].Sources) != 0 || string(old[1].Sources[0].Data) != oldConfig {
		t.Errorf("the earlier release finds %+v; want the copy hidden, and its own unchanged", old)
	}

	must(t, m.Finish())
	all, err := m.generations().List()
	must(t, err)
	for _, g := range all {
		if _, _, err := config.MergeKept(g.Sources); err != nil {
			t.Errorf("generation %d: %v", g.Number, err)
		}
	}
}
