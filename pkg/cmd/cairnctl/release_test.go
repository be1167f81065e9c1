package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/upgrade/signing"
)

// releaseRun runs a command line on a machine that is no node.
func releaseRun(t *testing.T, args ...string) (code int, out string) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	code = run(t.Context(), &stdout, &stderr, append([]string{"release"}, args...), paths{root: t.TempDir()})
	return code, stdout.String() + stderr.String()
}

func TestReleaseKeysAndVerify(t *testing.T) {
	keys, dir := filepath.Join(t.TempDir(), "keys"), t.TempDir()
	key := func(n string) string { return filepath.Join(keys, "root-"+n+".key") }
	steps := []struct {
		args []string
		code int
		want string
	}{
		{[]string{"keys", "init", keys, "--roots", "2", "--threshold", "3"}, exitFailed, "threshold 3 of 2"},
		{[]string{"keys", "init", keys, "--roots", "3", "--threshold", "2"}, exitOK, "any 2 of them"},
		{[]string{"keys", "init", keys}, exitFailed, "rotate them instead"},
		{[]string{"keys", "rotate", keys, "--role", "root"}, exitUsage, "--replace and --new"},
		{[]string{"keys", "rotate", keys, "--role", "timestamp"}, exitOK, "sign-root"},
		{[]string{"keys", "sign-root", keys}, exitUsage, "--key is missing"},
		{[]string{"keys", "sign-root", keys, "--key", key("1")}, exitOK, "1 of 2 signatures"},
		{[]string{"keys", "sign-root", keys, "--key", key("3")}, exitOK, "the change is valid"},
		{[]string{"verify", dir}, exitFailed, "not a release directory"},
		{[]string{"serve", dir}, exitFailed, "not a release directory"},
	}
	for _, s := range steps {
		if code, out := releaseRun(t, s.args...); code != s.code || !strings.Contains(out, s.want) {
			t.Errorf("release %q: code %d\n%swant %d and %q", s.args, code, out, s.code, s.want)
		}
	}
	k, err := signing.Open(keys)
	if err != nil {
		t.Fatal(err)
	}
	if err := k.Publish(dir, nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	if code, out := releaseRun(t, "verify", dir); code != exitOK || !strings.Contains(out, "own keys") {
		t.Errorf("verify by its own keys: code %d\n%s", code, out)
	}
	if code, out := releaseRun(t, "verify", dir, "--root", filepath.Join(keys, "1.root.json")); code != exitOK || !strings.Contains(out, "are right; valid until") {
		t.Errorf("verify from the first root on: code %d\n%s", code, out)
	}
	other := filepath.Join(t.TempDir(), "keys")
	if err := signing.Init(other, 1, 1, time.Now()); err != nil {
		t.Fatal(err)
	}
	for anchor, want := range map[string]string{
		filepath.Join(other, "1.root.json"):           "signed by others",
		filepath.Join(dir, "metadata/timestamp.json"): "timestamp.json: metadata: trust anchor: no root metadata",
	} {
		if code, out := releaseRun(t, "verify", dir, "--root", anchor); code != exitFailed || !strings.Contains(out, want) {
			t.Errorf("verify from %s on: code %d\n%s", anchor, code, out)
		}
	}
}

func TestReleaseRenew(t *testing.T) {
	keys, dir := filepath.Join(t.TempDir(), "keys"), t.TempDir()
	long := time.Now().AddDate(0, -7, 0)
	if err := signing.Init(keys, 1, 1, long); err != nil {
		t.Fatal(err)
	}
	k, err := signing.Open(keys)
	if err != nil {
		t.Fatal(err)
	}
	if err := k.Publish(dir, nil, long); err != nil {
		t.Fatal(err)
	}
	for _, s := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"verify", dir}, exitFailed, "timestamp's have expired on " + long.Add(180*24*time.Hour).UTC().Format(time.DateOnly)},
		{[]string{"renew", dir}, exitUsage, "--keys"},
		{[]string{"renew", dir, "--keys", dir}, exitFailed, "no keys of releases"},
		{[]string{"renew", keys, "--keys", keys}, exitFailed, "not a release directory"},
		{[]string{"renew", dir, "--keys", keys}, exitOK, "signed anew"},
		{[]string{"verify", dir}, exitOK, "valid until " + time.Now().Add(180*24*time.Hour).UTC().Format(time.DateOnly)},
		{[]string{"renew", dir, "--keys", keys, "--output", "json"}, exitOK, `"role": "timestamp"`},
	} {
		if code, out := releaseRun(t, s.args...); code != s.code || !strings.Contains(out, s.want) {
			t.Errorf("release %q: code %d\n%swant %d and %q", s.args, code, out, s.code, s.want)
		}
	}
	// Of a directory that has two years behind it more ends than timestamp's key can renew.
	old := t.TempDir()
	if err := k.Publish(old, nil, time.Now().AddDate(-2, 0, 0)); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(keys, "targets-1.key")); err != nil {
		t.Fatal(err)
	}
	if code, out := releaseRun(t, "renew", old, "--keys", keys); code != exitFailed || !strings.Contains(out, "run this where the key of targets is") {
		t.Errorf("renew without the key of targets: code %d\n%s", code, out)
	}
}
