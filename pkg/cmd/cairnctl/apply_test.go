//go:build linux

package main

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/config/change"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

func TestPrintChange(t *testing.T) {
	for want, c := range map[string]configChange{
		"No setting differs.\n": {},
		"a.yaml:1: hostname\nNo setting changes, because a later file overrides it.\n": {Overridden: []string{"a.yaml:1: hostname"}},
		"- hostname = a\nThe applied file loses: hostname.\n":                          {Plan: change.Plan{Changes: []string{"- hostname = a"}}, Dropped: []string{"hostname"}},
	} {
		var got strings.Builder
		if err := printChange(&got, c); err != nil || got.String() != want {
			t.Errorf("printChange(%+v) = %q, %v; want %q", c, &got, err, want)
		}
	}
}

func TestConfigPrint(t *testing.T) {
	const applied = "# By the door.\n\ncairn: {password: hunter2}\n"
	p := paths{root: t.TempDir()}
	if _, errs, code := cairnctl(t, p, "config", "print"); code != exitFailed || !strings.Contains(errs, "--node") {
		t.Errorf("on a workstation: exit code %d, %q", code, errs)
	}
	if err := errors.Join(os.MkdirAll(p.root+sources.Dir, 0o700), os.WriteFile(p.root+sources.Owner, []byte(applied), 0o600)); err != nil {
		t.Fatal(err)
	}
	if out, errs, code := cairnctl(t, p, "config", "print"); code != exitOK || out != applied {
		t.Errorf("exit code %d, %q, %q; want the file as it is", code, out, errs)
	}
}
