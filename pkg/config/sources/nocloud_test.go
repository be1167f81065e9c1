package sources

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/generation"
)

func TestAdmits(t *testing.T) {
	const userData = VolumeCopy + "/user-data"
	const keys = "ssh_authorized_keys: ['github:ana']"
	drives := map[string]Drive{"usb": {ReadOnly: true}, "disk": {Hypervisor: true}, "cd": {Hypervisor: true, ReadOnly: true}}
	for _, tt := range []struct {
		name       string
		files      map[string]string
		ran, reset bool
		want       string
	}{
		{name: "new", want: "usb disk cd"},
		{name: "ran without a configuration", ran: true, want: "usb disk cd"},
		{name: "the first volume was wrong", files: map[string]string{userData: "a: b"}, want: "usb disk cd"},
		{name: "new with a seed", files: map[string]string{seedFile: keys}, want: "disk cd"},
		{name: "ran with a seed", files: map[string]string{seedFile: "hostname: a"}, ran: true},
		{name: "reset with a seed", files: map[string]string{seedFile: keys}, ran: true, reset: true},
		{name: "ran with a volume", files: map[string]string{userData: "hostname: a"}, ran: true, want: "cd"},
		{name: "reset with a volume", files: map[string]string{userData: keys}, ran: true, reset: true, want: "cd"},
		{name: "damaged generations", files: map[string]string{generation.Dir + "/000001.json": "{"}},
	} {
		root := t.TempDir()
		write(t, root, tt.files)
		all, _, err := Find(root, cmdline.Line{})
		if tt.ran && err == nil {
			boot(t, root, nil)
			if err = os.MkdirAll(root+generation.Dir, 0o700); err == nil && !tt.reset {
				_, err = generation.Store{Dir: root + generation.Dir, Schema: 1}.Keep(all, time.Now())
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		for name, d := range drives {
			if got := ClaimOf(root, all).Admits(d); got != strings.Contains(tt.want, name) {
				t.Errorf("%s: Admits(%s) = %v; want only %q", tt.name, name, got, tt.want)
			}
		}
	}
}

func TestImagersFiles(t *testing.T) {
	root := t.TempDir()
	write(t, root, map[string]string{
		System + "/meta-data":      "local-hostname: meta",
		System + "/user-data":      "#cloud-config\nhostname: till\ntimezone: Asia/Tokyo",
		System + "/network-config": "{version: 2, wifis: {wlan0: {access-points: {Bakery: {}}}}}",
		seedFile:                   "cairn: {time_zone: UTC}",
	})
	all, warnings, err := Find(root, cmdline.Line{})
	if c := config.Salvage(all); err != nil || len(warnings) > 0 || c.Hostname != "till" || c.Cairn.TimeZone != "UTC" || len(c.Cairn.WiFi) != 1 {
		t.Errorf("Find = %+v, %q, %v; want Imager's name and Wi-Fi, and the seed's time zone", c, warnings, err)
	}
	write(t, root, map[string]string{Unlocked: "tpm"})
	all, warnings, err = Find(root, cmdline.Line{})
	if got := config.Salvage(all).Settings(); err != nil || len(got) > 0 || len(warnings) != 4 {
		t.Errorf("encrypted: Find = %v, %q, %v; want nothing, and a warning for each file", got, warnings, err)
	}
}

func TestKeyOfAVolumeStaysRemoved(t *testing.T) {
	root := t.TempDir()
	boot(t, root, map[string]string{VolumeCopy + "/user-data": "ssh_authorized_keys: ['github:ana', 'github:ben']"})
	boot(t, root, map[string]string{Owner: "ssh_authorized_keys: ['github:ana']"})
	if got := boot(t, root, map[string]string{Owner: ""}); got != "ana" {
		t.Errorf("%q may log in; want ana", got)
	}
}

func TestFrozenVolumeCopy(t *testing.T) {
	root := t.TempDir()
	frozen.Place(t, "data/2.8/cidata-user-data", root, "/var/lib/cairn/config/cidata/user-data")
	all, _, err := Find(root, cmdline.Line{})
	if c, _, wrong := config.Merge(all); err != nil || wrong != nil || c.Hostname != "till-07" || c.Cairn.TimeZone != "Europe/Berlin" {
		t.Errorf("the configuration is %+v (%v, %v); want the sample's name and time zone", c, err, wrong)
	}
}
