package reset

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

func TestOrder(t *testing.T) {
	const noBackup = "No backup is known"
	keep := Request{KeepConfig: true}
	for _, tt := range []struct {
		order     Order
		encrypted bool
		want      string // the beginning of the error, or of the last line
	}{
		{Order{}, false, noBackup},
		{Order{}, true, "It will be unlocked as its seed says"},
		{Order{Request: keep}, true, noBackup},
		{Order{Retire: true}, true, "Its keys will be destroyed"},
		{Order{Retire: true}, false, "It restarts, overwrites its seed and its data"},
		{Order{Request: keep, Retire: true}, true, "--retire keeps nothing"},
	} {
		lines := tt.order.Describe(Machine{Hostname: "till", Encrypted: tt.encrypted})
		got := lines[len(lines)-1]
		if err := tt.order.Check(); err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tt.want) || lines[0] != "All data of till will be removed permanently." {
			t.Errorf("%+v, encrypted %v: %q after %q; want %q", tt.order, tt.encrypted, got, lines[0], tt.want)
		}
	}
}

func TestOrderNamesLosses(t *testing.T) {
	root := machine(t)
	m := Machine{Backup: &status.Backup{Last: &status.SentBackup{AgeS: 3 * 24 * 3600}}}
	m.AddVolumes(root, []volumes.Directory{
		{Namespace: "shop", Claim: "sales", State: volumes.Bound, Path: root + "/var/home"},
		{Namespace: "shop", Claim: "old", State: volumes.Orphaned, Path: root + "/var/tmp"},
		{Namespace: "shop", Claim: "video", State: volumes.Bound, Path: "/proc/self"},
	})
	got := strings.Join(Order{}.Describe(m), "\n")
	for _, want := range []string{"erased: shop/sales, shop/old (orphaned).", "readable there: shop/video in /proc.", "left this machine 3"} {
		if !strings.Contains(got, want) {
			t.Errorf("Describe = %q; want %q in it", got, want)
		}
	}
}
