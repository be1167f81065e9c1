package wear

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unsafe"

	"github.com/google/go-cmp/cmp"
)

// addDisk writes a disk of 1 MiB, with 3 written sectors, to the sysfs below root. The files are those of its hardware.
func addDisk(t *testing.T, root, hardware, name string, files map[string]string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	hardware = filepath.Join(root, "sys/devices", hardware)
	dir, class := filepath.Join(hardware, "block", name), filepath.Join(root, "sys/class/block")
	must(os.MkdirAll(dir, 0o755))
	must(os.MkdirAll(class, 0o755))
	must(os.Symlink(dir, filepath.Join(class, name)))
	must(os.Symlink(hardware, filepath.Join(dir, "device")))
	for file, text := range map[string]string{"uevent": "DEVTYPE=disk", "size": "2048", "stat": "  11 12 13 14  15 16 3 18 0 20 21"} {
		must(os.WriteFile(filepath.Join(dir, file), []byte(text+"\n"), 0o644))
	}
	for file, text := range files {
		must(os.WriteFile(filepath.Join(hardware, file), []byte(text+"\n"), 0o644))
	}
}

func TestDisks(t *testing.T) {
	emmc := func(life, preEOL string) map[string]string {
		return map[string]string{"life_time": life, "pre_eol_info": preEOL}
	}
	for _, tt := range []struct {
		name, hardware, disk string
		files                map[string]string
		omitted              bool
		want                 *Estimate
		err                  string
	}{
		{name: "new eMMC", hardware: "mmc0", disk: "mmcblk0", files: emmc("0x01 0x01", "0x01"), want: &Estimate{}},
		{name: "the worse memory counts", hardware: "mmc0", disk: "mmcblk0", files: emmc("0x02 0x09", "0x01"), want: &Estimate{UsedPercent: 80}},
		{name: "worn out", hardware: "mmc0", disk: "mmcblk0", files: emmc("0x0b 0x00", "0x03"), want: &Estimate{UsedPercent: 100, ReserveLow: true}},
		{name: "only the reserve is known", hardware: "mmc0", disk: "mmcblk0", files: emmc("0x00 0x00", "0x02"), want: &Estimate{ReserveLow: true}},
		{name: "old eMMC", hardware: "mmc0", disk: "mmcblk0", files: emmc("0x00 0x00", "0x00")},
		{name: "SD card", hardware: "mmc0", disk: "mmcblk0"},
		{name: "SATA", hardware: "ata1/host0/target0", disk: "sda"},
		{name: "nonsense", hardware: "mmc0", disk: "mmcblk0", files: emmc("new", "0x01"), err: "disk mmcblk0: read life_time"},
		{name: "NVMe without its controller", hardware: "nvme/nvme3", disk: "nvme0n1", err: "dev/nvme3: no such file"},
		{name: "boot area", hardware: "mmc0", disk: "mmcblk0boot1", omitted: true},
		{name: "iSCSI", hardware: "platform/host2/session1/target2", disk: "sdb", omitted: true},
		{name: "NVMe over TCP", hardware: "virtual/nvme-fabrics/ctl/nvme1", disk: "nvme1n1", omitted: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			addDisk(t, root, tt.hardware, tt.disk, tt.files)
			got, err := Disks(root)
			if (err != nil) != (tt.err != "") || err != nil && !strings.Contains(err.Error(), tt.err) {
				t.Errorf("error %v; want %q", err, tt.err)
			}
			want := []Disk{{Name: tt.disk, Size: 1 << 20, Written: 3 * 512, Wear: tt.want}}
			if tt.omitted {
				want = nil
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("disks (-want +got):\n%s", diff)
			}
		})
	}
}

// TestHealthLog has the first bytes of a log: warnings, temperature, spare, its threshold, percentage used. TestVMBootDisks asks a controller.
func TestHealthLog(t *testing.T) {
	for log, want := range map[[6]byte]Estimate{
		{0x00, 0x43, 0x01, 100, 10, 7}: {UsedPercent: 7},
		{0x02, 0x70, 0x01, 100, 10, 7}: {UsedPercent: 7}, // too hot
		{0x05, 0x43, 0x01, 9, 10, 130}: {UsedPercent: 130, ReserveLow: true},
	} {
		if got := *parseHealthLog(log[:]); got != want {
			t.Errorf("parseHealthLog(%x) = %+v; want %+v", log, got, want)
		}
	}
	if got, want := unsafe.Sizeof(adminCommand{}), uintptr(ioctlAdminCommand>>16&0x3fff); got != want {
		t.Errorf("a command has %d bytes; the ioctl's number says %d", got, want)
	}
}
