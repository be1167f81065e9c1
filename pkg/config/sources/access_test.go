package sources

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

const seedFile = System + "/seed/config.yaml"

// write writes files below root, and removes those without a text.
func write(t *testing.T, root string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		err := errors.Join(os.MkdirAll(filepath.Dir(root+name), 0o700), os.RemoveAll(root+name))
		if text != "" {
			err = errors.Join(err, os.WriteFile(root+name, []byte(text), 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// boot writes files, and returns the credentials with which the machine then runs.
func boot(t *testing.T, root string, files map[string]string) string {
	t.Helper()
	write(t, root, files)
	all, _, err := Find(root, cmdline.Line{})
	c, _, wrong := config.Merge(all)
	if err := errors.Join(err, wrong); err != nil {
		t.Fatal(err)
	}
	if err := KeepAccess(root, all, c); err != nil {
		t.Fatal(err)
	}
	var values []string
	for _, one := range credentials(c) {
		values = append(values, one.values()...)
	}
	return strings.ReplaceAll(strings.Join(values, " "), "github:", "")
}

func keys(names ...string) string {
	var text strings.Builder
	for _, name := range names {
		fmt.Fprintf(&text, "'github:%s', ", name)
	}
	return "ssh_authorized_keys: [" + text.String() + "]\n"
}

func TestRemovedStaysRemoved(t *testing.T) {
	type files = map[string]string
	const (
		old, next = "old-secret-of-the-shop", "new-secret-of-the-shop"
		blob      = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t"
	)
	both, gone := files{seedFile: keys("ana", "ben")}, files{Owner: "", Dir + "/a.yaml": ""}
	secret := func(format string) []files {
		return []files{{seedFile: fmt.Sprintf(format, old)}, {Owner: fmt.Sprintf(format, next)}, gone}
	}
	for _, tt := range []struct {
		name  string
		boots []files
		want  string
	}{
		{"the applied file is gone", []files{both, {Owner: keys("ana", "carl")}, gone}, "ana"},
		{"config.d is gone", []files{both, {Dir + "/a.yaml": keys("ana")}, gone}, "ana"},
		{"removed under an earlier release", []files{{seedFile: keys("ana", "ben"), Owner: keys("ana")}, gone}, "ana"},
		{"all were removed", []files{both, {Owner: keys()}, gone}, ""},
		{"none of the seed is left", []files{both, {Owner: keys("carl")}, gone}, "carl"},
		{"the seed gets a further key", []files{both, {Owner: keys("ana")}, gone, {seedFile: keys("ana", "ben", "dora")}}, "ana dora"},
		{"a key of the seed that never counted", []files{both, {Owner: keys("ana")}, {seedFile: keys("ben", "dora")}, gone}, "dora"},
		{"a new owner's seed", []files{both, {Owner: keys("carl")}, gone, {seedFile: keys("dora")}}, "dora"},
		{"given back", []files{both, {Owner: keys("ana")}, {Owner: keys("ana", "ben")}, gone}, "ana ben"},
		{"removed from the seed, and added again", []files{both, {seedFile: keys("ana")}, both}, "ana ben"},
		{"a backup has the key", []files{{Restored: keys("ana", "ben")}, {Owner: keys("ana")}, gone}, "ana"},
		{"a CD has the key", []files{{UserData: keys("ana", "ben")}, {Dir + "/a.yaml": keys("ana")}, gone}, "ana"},
		{
			"another comment", []files{{seedFile: "ssh_authorized_keys: [" + blob + " ben]"}, {Owner: keys("ana")}, gone, {seedFile: "ssh_authorized_keys: [" + blob + " b]"}},
			"ana",
		},
		{"password", secret("cairn: {password: %s}"), next},
		{"token", secret("cairn: {token: %s}"), next},
		{"agent token", secret("cairn: {agent_token: %s}"), next},
		{"passphrase", secret("cairn: {backup: {passphrase: %s}}"), next},
		{"the token of a machine that joins", secret("cairn: {server_url: 'https://a:6443', token: %s}"), ""},
		{"a damaged record", []files{both, {Owner: keys("ana"), AccessFile: "{"}, gone}, "ana"},
	} {
		root, got := t.TempDir(), ""
		for _, files := range tt.boots {
			got = boot(t, root, files)
		}
		if again := boot(t, root, nil); got != tt.want || again != tt.want {
			t.Errorf("%s: %q, and at the next boot %q; want %q", tt.name, got, again, tt.want)
		}
	}
}

func TestFrozenAccess(t *testing.T) {
	const sample = "data/2.6/access.json"
	root := t.TempDir()
	frozen.Place(t, sample, root, AccessFile)
	if got := boot(t, root, map[string]string{seedFile: keys("ana", "ben")}); got != "ana" {
		t.Errorf("the machine admits %q; want ana", got)
	}
	written, err := os.ReadFile(root + AccessFile)
	if err != nil {
		t.Fatal(err)
	}
	frozen.Same(t, sample, json.RawMessage(written))
}
