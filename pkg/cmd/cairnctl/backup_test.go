//go:build linux

package main

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/stage"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

// TestOmissionsAreNamed checks each command that describes a backup.
func TestOmissionsAreNamed(t *testing.T) {
	for want, h := range map[string]backup.Header{
		"Left out: claims that opted out: shop/cache.\nLeft out: host paths that pods mount: /data/menu.\nEncrypted to a passphrase.\n": {
			LeftOut:    status.Omissions{{Kind: status.OptedOut, Name: "shop/cache"}, {Kind: status.HostPath, Name: "/data/menu"}},
			Recipients: []string{"a passphrase"},
		},
		"Left out: claims without the annotation cairn-os.io/backup=true, static pods, host paths": {Release: "0.1.0"},
	} {
		var written, verified, restored strings.Builder
		describeRestore(&restored, h, stage.Choice{})
		err := errors.Join(printBackup(&written, backupResult{Summary: backup.Summary{Header: h}}), printVerified(&verified, backup.Verified{Header: h}))
		for _, got := range []string{written.String(), verified.String(), restored.String()} {
			if err != nil || !strings.Contains(got, want) {
				t.Errorf("it prints\n%s%v; want %q", got, err, want)
			}
		}
	}
}

func TestBadRateLimit(t *testing.T) {
	for _, args := range [][]string{{"backup", "--rate-limit", "500"}, {"backup", "send", "--rate-limit", "fast"}} {
		if _, errs, code := cairnctl(t, paths{}, args...); code != exitUsage || !strings.Contains(errs, "such as 500KiB") {
			t.Errorf("%v: exit %d, %s; want an example of a rate", args, code, errs)
		}
	}
}

func TestConfigCheckNamesRecipients(t *testing.T) {
	root := t.TempDir()
	plant(t, root, map[string]string{
		"/a.yaml": "ssh_authorized_keys: ['github:ben', ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t ana]",
	})
	out, errs, _ := cairnctl(t, paths{}, "config", "check", root+"/a.yaml")
	if out != "ok\n" || !strings.Contains(errs, "are encrypted to ssh-ed25519 SHA256:") || !strings.Contains(errs, "NOT encrypted to github:ben") {
		t.Errorf("it prints %q and\n%s", out, errs)
	}
}

func TestBackupNamesImageDirs(t *testing.T) {
	root := t.TempDir()
	printed := func() string {
		var out strings.Builder
		if err := printBackup(&out, backupResult{ImageDirs: node{paths{root: root}}.backedUp(io.Discard).ImageDirs()}); err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(out.String(), root, "")
	}
	if got := printed(); strings.Contains(got, "images in") {
		t.Errorf("without archives it prints\n%s", got)
	}
	for _, dir := range []string{"/var/lib/cairn/images", sources.System + "/seed/images"} {
		plant(t, root, map[string]string{dir + "/till.tar": ""})
		if got, want := printed(), "images in "+dir+" are not included"; !strings.Contains(got, want) {
			t.Errorf("it prints\n%swant %q", got, want)
		}
	}
}

func TestVerifySaysThatVolumesAreMissing(t *testing.T) {
	for _, incomplete := range []bool{false, true} {
		var out strings.Builder
		err := printVerified(&out, backup.Verified{Header: backup.Header{Incomplete: incomplete}})
		if err != nil || strings.Contains(out.String(), "LACKS") != incomplete {
			t.Errorf("incomplete %v: it prints\n%s%v", incomplete, &out, err)
		}
	}
}
