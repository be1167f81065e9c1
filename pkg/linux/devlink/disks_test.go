package devlink

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// plug adds a disk or a partition below a device of sysfs. The names of files start at its own folder.
func plug(t *testing.T, sys, device, name string, files map[string]string) {
	t.Helper()
	dir := filepath.Join(sys, "devices", device, "block", name)
	must(t, os.MkdirAll(dir, 0o755))
	must(t, os.MkdirAll(sys+"/class/block", 0o755))
	must(t, os.Symlink("../..", dir+"/device"))
	must(t, os.Symlink(dir, filepath.Join(sys, "class/block", filepath.Base(name))))
	must(t, os.WriteFile(dir+"/uevent", nil, 0o644))
	for file, text := range files {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, file)), 0o755))
		must(t, os.WriteFile(filepath.Join(dir, file), []byte(text+"\n"), 0o644))
	}
}

func TestDisks(t *testing.T) {
	d := Disks{Sys: t.TempDir(), Dir: t.TempDir()}
	const session = "../../../../"
	plug(t, d.Sys, "pci0/host0/target0:0:0/0:0:0:0", "sda", map[string]string{"device/wwid": "naa.5000c500a0000001"})
	plug(t, d.Sys, "pci0/host0/target0:0:0/0:0:0:0", "sda/sda2", map[string]string{"uevent": "DEVTYPE=partition\nPARTN=2"})
	plug(t, d.Sys, "pci0/host1/target1:0:0/1:0:0:0", "sdb", map[string]string{"device/wwid": "naa.5000c500a0000001"})
	plug(t, d.Sys, "platform/host2/session13/target2:0:0/2:0:0:7", "sdc", map[string]string{
		session + "iscsi_session/session13/targetname":                                "iqn.2026-01.example:nas",
		session + "connection13:0/iscsi_connection/connection13:0/persistent_address": "fd00::1",
		session + "connection13:0/iscsi_connection/connection13:0/persistent_port":    "3260",
		"device/wwid": "eui.0123456789abcdef",
	})
	plug(t, d.Sys, "usb1/host3/target3:0:0/3:0:0:0", "sdd", nil)
	plug(t, d.Sys, "pci1/nvme0", "nvme0n1", map[string]string{"wwid": "eui.0025", "nsid": "1", "device/model": "Fast  SSD 1TB   ", "device/serial": "S1 "})
	plug(t, d.Sys, "pci2/virtio1", "vda", map[string]string{"serial": "../../up"})
	plug(t, d.Sys, "pci3/virtio2", "vdb", map[string]string{"serial": ""})
	plug(t, d.Sys, "mmc0", "mmcblk0", map[string]string{"device/name": "SD32G", "device/serial": "0x1234"})
	plug(t, d.Sys, "mmc0", "mmcblk0boot0", nil)
	must(t, Link(d.Dir, "sdd", []string{"by-id/the-owners"}))
	want := map[string]string{
		"by-id/wwn-0x5000c500a0000001": "sda", "by-id/wwn-0x5000c500a0000001-part2": "sda2",
		"by-id/scsi-35000c500a0000001": "sda", "by-id/scsi-35000c500a0000001-part2": "sda2",
		"by-path/ip-fd00::1:3260-iscsi-iqn.2026-01.example:nas-lun-7": "sdc", "by-id/scsi-20123456789abcdef": "sdc",
		"by-id/nvme-eui.0025": "nvme0n1", "by-id/nvme-Fast_SSD_1TB_S1": "nvme0n1", "by-id/nvme-Fast_SSD_1TB_S1_1": "nvme0n1",
		"by-id/virtio-.._.._up": "vda", "by-id/mmc-SD32G_0x1234": "mmcblk0", "by-id/the-owners": "sdd",
	}
	check := func() {
		t.Helper()
		must(t, d.Update())
		got := map[string]string{}
		links, _ := filepath.Glob(d.Dir + "/*/*")
		for _, link := range links {
			target, err := os.Readlink(link)
			must(t, err)
			got[strings.TrimPrefix(link, d.Dir+"/")] = strings.TrimPrefix(target, "../../")
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("links (-want +got):\n%s", diff)
		}
	}
	check()

	t.Log("The first path to a volume goes away.")
	must(t, os.Remove(d.Sys+"/class/block/sda"))
	must(t, os.Remove(d.Sys+"/class/block/sda2"))
	for _, name := range []string{"by-id/wwn-0x5000c500a0000001", "by-id/scsi-35000c500a0000001"} {
		want[name] = "sdb"
		delete(want, name+"-part2")
	}
	check()
}
