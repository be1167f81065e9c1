package machines

import (
	"errors"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
)

type approval = controlapi.Approval

var (
	blankA = enroll.Disk{Path: "/dev/sda", Size: 8e9}
	blankB = enroll.Disk{Path: "/dev/sdb", Size: 8e9}
	usedA  = enroll.Disk{Path: "/dev/sda", Size: 8e9, Holds: "ntfs"}
	cairnA = enroll.Disk{Path: "/dev/sda", Size: 8e9, Holds: "Cairn"}
)

func disks(all ...enroll.Disk) []enroll.Disk { return all }

// wantRefusal checks that err is a Refusal with the text, or is nil if that is "".
func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	reason, refused := errors.AsType[Refusal](err)
	switch {
	case text == "" && err != nil:
		t.Errorf("error: %v", err)
	case text != "" && (!refused || !strings.Contains(string(reason), text)):
		t.Errorf("error = %v; want a refusal with %q", err, text)
	}
}

func TestChooseDisk(t *testing.T) {
	for _, c := range []struct {
		name          string
		approval      approval
		disks         []enroll.Disk
		want, refusal string
	}{
		{name: "one blank", disks: disks(blankA), want: "/dev/sda"},
		{name: "one used", disks: disks(usedA), refusal: "not blank (ntfs)"},
		{name: "one with Cairn", disks: disks(cairnA), refusal: "not blank (Cairn)"},
		{name: "one used, erase", approval: approval{Erase: true}, disks: disks(usedA), want: "/dev/sda"},
		{name: "none", refusal: "--diskless"},
		{name: "several", disks: disks(usedA, blankB), refusal: "one of: /dev/sda /dev/sdb"},
		{name: "several, erase", approval: approval{Erase: true}, disks: disks(usedA, blankB), refusal: "several disks"},
		{name: "named blank", approval: approval{Disk: "/dev/sdb"}, disks: disks(usedA, blankB), want: "/dev/sdb"},
		{name: "named used", approval: approval{Disk: "/dev/sda"}, disks: disks(usedA, blankB), refusal: "not blank"},
		{name: "named used, erase", approval: approval{Disk: "/dev/sda", Erase: true}, disks: disks(usedA, blankB), want: "/dev/sda"},
		{name: "named missing, erase", approval: approval{Disk: "/dev/sdb", Erase: true}, disks: disks(usedA), refusal: "no disk /dev/sdb"},
		{name: "diskless, none", approval: approval{Diskless: true}},
		{name: "diskless, none, erase", approval: approval{Diskless: true, Erase: true}},
		{name: "diskless, used", approval: approval{Diskless: true}, disks: disks(usedA)},
		{name: "diskless, one blank of several", approval: approval{Diskless: true}, disks: disks(usedA, blankB), want: "/dev/sdb"},
		{name: "diskless, named used", approval: approval{Diskless: true, Disk: "/dev/sda"}, disks: disks(usedA), refusal: "not blank"},
		{name: "diskless, used, erase", approval: approval{Diskless: true, Erase: true}, disks: disks(usedA), want: "/dev/sda"},
		{name: "diskless, several, erase", approval: approval{Diskless: true, Erase: true}, disks: disks(usedA, blankB), refusal: "several disks"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := chooseDisk(c.approval, c.disks)
			if wantRefusal(t, err, c.refusal); got != c.want {
				t.Errorf("chooseDisk() = %q; want %q", got, c.want)
			}
		})
	}
}
