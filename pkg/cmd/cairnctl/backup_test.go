//go:build linux

package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

func TestBackupWithoutVolumesSaysSo(t *testing.T) {
	for _, all := range [][]backup.Volume{nil, {{Namespace: "shop", Claim: "db"}}} {
		var r backupResult
		r.Volumes = all
		var out strings.Builder
		if err := printBackup(&out, r); err != nil {
			t.Fatal(err)
		}
		if says := strings.Contains(out.String(), volumes.BackupAnnotation); says != (all == nil) {
			t.Errorf("with the volumes %v it prints:\n%s", all, &out)
		}
	}
}

func TestBackupNamesClaimsThatHaveNotOptedIn(t *testing.T) {
	n := node{paths{root: t.TempDir()}}
	list := volumes.List{Node: "a", Volumes: []volumes.Volume{
		{Node: "a", Namespace: "shop", Claim: "db", Backup: true},
		{Node: "a", Namespace: "shop", Claim: "receipts"},
		{Node: "b", Namespace: "shop", Claim: "elsewhere"},
		{Node: "old-name", Namespace: "shop", Claim: "logs", Path: volumes.Dir + "/logs"},
	}}
	if err := os.MkdirAll(n.root+volumes.Dir+"/logs", 0o700); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(n.root+volumes.ListPath), 0o700), list.Save(n.root+volumes.ListPath)); err != nil {
		t.Fatal(err)
	}
	r := backupResult{NotOptedIn: n.backedUp(io.Discard).NotOptedIn()}
	r.Volumes = []backup.Volume{{Namespace: "shop", Claim: "db"}}
	var out strings.Builder
	const want = "shop/receipts are not included.\nThe files of the claim shop/logs are not included.\nA volume is backed up only if"
	if err := printBackup(&out, r); err != nil || len(r.NotOptedIn) != 2 || !strings.Contains(out.String(), want) {
		t.Errorf("it prints\n%s%v; want only %q", &out, err, want)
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
	if got := printed(); strings.Contains(got, "images") {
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
