//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

func TestAddVolumes(t *testing.T) {
	const own, shared = volumes.Dir + "/pvc-1_shop_db", "/var/lib/nas/pvc-1_shop_db"
	for _, tt := range []struct {
		name       string
		volume     volumes.Volume // the zero value: there is no list
		exists     string
		agent      bool
		taken      bool
		incomplete bool
		warning    string
	}{
		{name: "opted in", volume: volumes.Volume{Node: "a", Path: own, Backup: true}, exists: own, taken: true},
		{name: "not opted in", volume: volumes.Volume{Node: "a", Path: own}, exists: own},
		{name: "its directory is missing", volume: volumes.Volume{Node: "a", Path: own, Backup: true}, incomplete: true, warning: "shop/db is not in this backup"},
		{name: "a directory of another kind", volume: volumes.Volume{Node: "a", Path: "/etc", Backup: true}, exists: "/etc", incomplete: true, warning: "was not made for"},
		{name: "on another machine", volume: volumes.Volume{Node: "b", Path: own, Backup: true}, warning: "is on b"},
		{name: "on another machine, seen by an agent", volume: volumes.Volume{Node: "b", Path: own, Backup: true}, agent: true},
		{name: "another machine's, on a file server", volume: volumes.Volume{Node: "b", Path: shared, Backup: true}, exists: shared, warning: "is on b"},
		{name: "just renamed", volume: volumes.Volume{Node: "old", Path: own, Backup: true}, exists: own, taken: true, warning: "bound to old"},
		{name: "no list yet", exists: own, incomplete: true, warning: "has not listed"},
		{name: "no volumes at all"},
	} {
		n := node{paths{root: t.TempDir()}}
		err := errors.Join(os.MkdirAll(n.root+tt.exists, 0o700), os.MkdirAll(filepath.Dir(n.root+volumes.ListPath), 0o700))
		if v := tt.volume; v.Path != "" {
			v.Name, v.Namespace, v.Claim = "pvc-1", "shop", "db"
			err = errors.Join(err, volumes.List{Node: "a", Volumes: []volumes.Volume{v}}.Save(n.root+volumes.ListPath))
		}
		h := backup.Header{Node: "a", Cluster: !tt.agent}
		if err := errors.Join(err, n.addVolumes(&h)); err != nil {
			t.Fatal(err)
		}
		warnings := strings.Join(h.Warnings, "; ")
		wrongWarning := !strings.Contains(warnings, tt.warning) || tt.warning == "" && warnings != ""
		if (len(h.Volumes) == 1) != tt.taken || h.Incomplete != tt.incomplete || wrongWarning {
			t.Errorf("%s: volumes %v, incomplete %v, warnings %q; want taken %v, incomplete %v, %q",
				tt.name, h.Volumes, h.Incomplete, warnings, tt.taken, tt.incomplete, tt.warning)
		}
		var out strings.Builder
		if err := printVerified(&out, verifiedBackup{Header: h}); err != nil || strings.Contains(out.String(), "LACKS") != tt.incomplete {
			t.Errorf("%s: verify prints\n%s%v", tt.name, &out, err)
		}
	}
}

func TestJoinHost(t *testing.T) {
	for value, want := range map[string]string{
		"10.0.0.2": "10.0.0.2 <nil>", "fd00::2": "fd00::2 <nil>", "https://[fd00::2]:6443": "fd00::2 <nil>", "till-1:6443": "till-1 <nil>",
		"till-1:2380": " --join must be", "https://": " --join must be",
	} {
		host, err := joinHost(value)
		if got := fmt.Sprint(host, " ", err); !strings.HasPrefix(got, want) {
			t.Errorf("joinHost(%q) = %s; want %s", value, got, want)
		}
	}
}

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
	r := backupResult{NotOptedIn: n.claimsNotOptedIn()}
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
		if err := printBackup(&out, backupResult{ImageDirs: imageDirs(root)}); err != nil {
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
