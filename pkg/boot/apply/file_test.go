package apply

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

const (
	anaAndBen = "ssh_authorized_keys: ['github:ana', 'github:ben']\n"
	onlyAna   = "ssh_authorized_keys: ['github:ana']\n"
	backups   = "cairn: {backup: {folder: /var/lib/usb, passphrase: oven tulip gravel}}\n"
	snippet   = "cairn: {health: {support_text: Ask Kim}}\n"
	seed      = sources.System + "/seed/config.yaml"
)

// accepted returns a machine that has accepted its files.
func accepted(t *testing.T, files map[string]string) (Machine, State) {
	m := newMachine(t, &pid1{})
	for name, text := range files {
		must(t, errors.Join(os.MkdirAll(filepath.Dir(m.Root+name), 0o700), os.WriteFile(m.Root+name, []byte(text), 0o600)))
	}
	all, _, err := sources.Next(m.Root)
	must(t, err)
	if c, document, err := config.Merge(all); err == nil {
		must(t, errors.Join(sources.KeepAccess(m.Root, all, c), os.WriteFile(m.Root+sources.Effective, document, 0o600)))
	}
	s, err := m.Observe(t.Context())
	must(t, err)
	return m, s
}

func TestChangesOnlyWhatItNames(t *testing.T) {
	type files = map[string]string
	const added = "+ cairn.health.support_text = Ask Kim"
	leaver := files{seed: anaAndBen, sources.Owner: onlyAna + backups}
	for _, tt := range []struct {
		name    string
		files   files
		request Request
		want    string // changes | dropped | overridden, or a part of the error
	}{
		{"a snippet", leaver, Request{File: file(snippet)}, added + "||"},
		{
			"replace shows what it drops, and ben stays out", leaver, Request{File: file(snippet), Replace: true},
			"- cairn.backup.passphrase = (secret); - cairn.backup.folder = /var/lib/usb; " + added + "|cairn.backup; ssh_authorized_keys|",
		},
		{"a list of keys", files{seed: anaAndBen}, Request{File: file(onlyAna)}, "- ssh_authorized_keys = github:ben||"},
		{
			"config.d wins", files{sources.Dir + "/a.yaml": anaAndBen}, Request{File: file(onlyAna)},
			"||" + sources.Dir + "/a.yaml:1: ssh_authorized_keys: this overrides the value of new.yaml; change it there",
		},
		{"a trial's changes are not taken over", files{sources.Trial: running + snippet}, Request{File: file(onlyAna)},
			"- cairn.health.support_text = Ask Kim; + ssh_authorized_keys = github:ana||"},
		{"a broken file", files{sources.Owner: "{"}, Request{File: file(snippet)}, "config apply --replace FILE"},
		{"a wrong key in it", files{sources.Owner: "\n\nhostnam: a"}, Request{File: file(snippet)}, "config.yaml:3: hostnam"},
		{"replacing it", files{sources.Owner: "{"}, Request{File: file(running + snippet), Replace: true}, added + "||"},
		{"keys that do not fit together", leaver, Request{File: file("cairn: {backup: {s3: {bucket: shop, access_key: a, secret_key: b}}}")}, "new.yaml is merged into"},
	} {
		m, s := accepted(t, tt.files)
		d, err := Decide(s, tt.request)
		got := strings.Join(d.Plan.Changes, "; ") + "|" + strings.Join(d.File.Dropped, "; ") + "|" + strings.Join(d.File.Overridden.Lines(), "; ")
		if got = strings.ReplaceAll(got, m.Root, ""); err == nil && got != tt.want || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %q, %v; want %q", tt.name, got, err, tt.want)
		}
	}
}

func TestKeysAfterTrial(t *testing.T) {
	for tried, want := range map[string]string{
		"ssh_authorized_keys: ['github:ana', 'github:carl']\n": "github:ana",
		"ssh_authorized_keys: ['github:carl']\n":               "github:ana github:ben",
	} {
		m, s := accepted(t, map[string]string{seed: anaAndBen})
		r := Request{File: file(tried + snippet), Try: time.Minute}
		d, err := Decide(s, r)
		must(t, errors.Join(err, m.Apply(t.Context(), s, r, d), os.Remove(m.Root+sources.Trial)))
		all, _, err := sources.Next(m.Root)
		must(t, err)
		c := config.Salvage(all)
		if got := strings.Join(c.SSHAuthorizedKeys, " "); got != want || c.Hostname != "till" || c.Cairn.Health.SupportText != "" || len(d.Warnings) != 1 {
			t.Errorf("after a trial of %q: %q, warnings %q; want the old settings with %s, and a warning", tried, c.Settings(), d.Warnings, want)
		}
	}
}

func TestTwoChangesAtOnce(t *testing.T) {
	m, s := accepted(t, nil)
	for i, r := range []Request{{File: file(backups)}, {File: file(snippet)}} {
		d, err := Decide(s, r)
		must(t, err)
		if err := m.Apply(t.Context(), s, r, d); (err != nil) != (i == 1) {
			t.Errorf("change %d: %v; want only the second refused", i, err)
		}
	}
}
