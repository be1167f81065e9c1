package recipe

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// registers are those of a PCI function, by offset.
type registers map[int]uint32

func (r registers) String() string {
	config := make([]byte, 256)
	for at, value := range r {
		binary.LittleEndian.PutUint32(config[at:], value)
	}
	return string(config)
}

// machine makes the files of a machine with one watchdog, whose device is at a path below /sys/devices.
func machine(t *testing.T, device string, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	device = filepath.Join("sys/devices", device)
	dog := device + "/watchdog/watchdog0"
	for _, dir := range []string{dog, "sys/class/watchdog"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for link, to := range map[string]string{"sys/class/watchdog/watchdog0": "../../../" + dog, dog + "/device": "../.."} {
		if err := os.Symlink(to, filepath.Join(root, link)); err != nil {
			t.Fatal(err)
		}
	}
	for path, text := range files {
		path = filepath.Join(root, strings.Replace(path, "DOG", dog, 1))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

const (
	lpc   = "sys/devices/pci0000:00/0000:00:1f.0/config"
	smbus = "sys/devices/pci0000:00/0000:00:1f.4/config"
	esb   = "sys/bus/pci/drivers/i6300ESB timer/0000:00:04.0/config"
	host  = "sys/bus/pci/devices/0000:00:00.0/config"
	acpi  = "sys/firmware/acpi/tables/WDAT"
)

// wdatOf is the firmware's table for the timer of QEMU's q35.
func wdatOf(t *testing.T, head wdat, entries ...entry) string {
	t.Helper()
	var b bytes.Buffer
	b.Write(make([]byte, 36))
	head.Entries = uint32(len(entries))
	for _, part := range []any{head, entries} {
		if err := binary.Write(&b, binary.LittleEndian, part); err != nil {
			t.Fatal(err)
		}
	}
	return b.String()
}

var q35 = []entry{
	{Action: actionReload, Instruction: writeValue, Space: 1, Access: 2, Address: 0x660, Value: 1, Mask: 1},
	{Action: actionIsRunning, Space: 1, Access: 2, Offset: 11, Address: 0x668, Value: 0, Mask: 1},
	{Action: actionSetTime, Instruction: writeTime | preserve, Space: 1, Access: 2, Address: 0x672, Mask: 0x3ff},
	{Action: actionStart, Instruction: writeValue | preserve, Space: 1, Access: 2, Offset: 11, Address: 0x668, Value: 0, Mask: 1},
	{Action: actionSetReset, Instruction: writeValue | preserve, Access: 3, Offset: 5, Address: 0xfed1f410, Value: 0, Mask: 1},
}

func TestFind(t *testing.T) {
	for _, tt := range []struct {
		name, device string
		files        map[string]string
		want         string
	}{
		{"q35", "pci0000:00/0000:00:1f.0/iTCO_wdt.1.auto", map[string]string{
			"DOG/identity": "iTCO_wdt\n", "DOG/fw_version": "2\n", lpc: registers{0: 0x29188086, 0x40: 0x601}.String(),
			"proc/iomem": "fec00000-fec003ff : IOAPIC 0\nfed1c000-fed1ffff : Reserved\n  fed1f410-fed1f414 : iTCO_wdt.1.auto\n",
		}, "00:1f.0/0.l=29188086 00:1f.0/40.l=601 outw/0x668/0x800/0x900 outw/0x672/0xc8/0x3ff outw/0x664/0x8 outw/0x666/0x2 " +
			"outw/0x660/0x1 outw/0x668/0x0/0x901 write_dword/0xfed1f410/0x0/0x20 inw/0x672=c8"},
		{"Bay Trail", "pci0000:00/0000:00:1f.0/iTCO_wdt.0.auto", map[string]string{
			"DOG/identity": "iTCO_wdt\n", "DOG/fw_version": "3\n", lpc: registers{0: 0x0f1c8086, 0x40: 0x403}.String(),
			"proc/iomem": "  fed03008-fed0300c : iTCO_wdt.0.auto\n",
		}, "00:1f.0/0.l=f1c8086 00:1f.0/40.l=403 outw/0x468/0x800/0x900 outw/0x472/0x78/0x3ff outw/0x464/0x8 outw/0x466/0x2 " +
			"outw/0x460/0x1 outw/0x468/0x0/0x901 write_dword/0xfed03008/0x0/0x10 inw/0x472=78"},
		{"300 series", "pci0000:00/0000:00:1f.4/iTCO_wdt", map[string]string{
			"DOG/identity": "iTCO_wdt\n", "DOG/fw_version": "6\n", smbus: registers{0: 0xa3238086, 0x50: 0x401}.String(),
		}, "00:1f.4/0.l=a3238086 00:1f.4/50.l=401 outw/0x408/0x800/0x900 outw/0x412/0xc8/0x3ff outw/0x404/0x8 outw/0x406/0x2 " +
			"outw/0x400/0x1 outw/0x408/0x0/0x901 inw/0x412=c8"},
		{"the firmware's table", "platform/wdat_wdt", map[string]string{
			"DOG/identity": "wdat_wdt\n", host: registers{0: 0x29c08086, 0x2c: 0x11001af4}.String(), acpi: wdatOf(t, wdat{Period: 600, Min: 4, Max: 0x3ff}, q35...),
		}, "00:00.0/0.l=29c08086 00:00.0/2c.l=11001af4 outw/0x672/0xc8/0x3ff write_dword/0xfed1f410/0x0/0x20 outw/0x660/0x1 " +
			"outw/0x668/0x0/0x800 outw/0x660/0x1"},
		{"a virtual machine's", "virtual", map[string]string{
			"DOG/identity": "i6300ESB timer\n", esb: registers{0: 0x25ab8086, 0x10: 0xfebd1000}.String(),
		}, "00:04.0/0.l=25ab8086 00:04.0/10.l=febd1000 00:04.0/4.w:=2 00:04.0/60.w:=3 00:04.0/68.b:=0 " +
			"write_word/0xfebd100c/0x80 write_word/0xfebd100c/0x86 write_dword/0xfebd1000/0xea60 " +
			"write_word/0xfebd100c/0x80 write_word/0xfebd100c/0x86 write_dword/0xfebd1004/0xea60 " +
			"write_word/0xfebd100c/0x80 write_word/0xfebd100c/0x86 write_word/0xfebd100c/0x100 00:04.0/68.b:=2"},
	} {
		r, err := Find(machine(t, tt.device, tt.files))
		if diff := cmp.Diff(strings.Fields(tt.want), []string(r)); diff != "" || err != nil {
			t.Errorf("%s: %v (-want +got):\n%s", tt.name, err, diff)
		}
	}
}

func TestFindRefuses(t *testing.T) {
	const tco = "pci0000:00/0000:00:1f.0/iTCO_wdt.1.auto"
	q35Registers := registers{0: 0x29188086, 0x40: 0x601}.String()
	times := wdat{Period: 600, Min: 4, Max: 0x3ff}
	bridge := registers{0: 0x29c08086}.String()
	remote := entry{Action: actionStart, Instruction: writeValue, Space: 2, Access: 1, Address: 1}
	for _, tt := range []struct {
		name, device string
		files        map[string]string
		want         error // nil: any
	}{
		{"a driver without a recipe", "platform/softdog", map[string]string{"DOG/identity": "Software Watchdog\n"}, errors.ErrUnsupported},
		{"a chipset that hides its ports", tco, map[string]string{"DOG/identity": "iTCO_wdt\n", "DOG/fw_version": "5\n"}, errors.ErrUnsupported},
		{"a function cut short", tco, map[string]string{"DOG/identity": "iTCO_wdt\n", "DOG/fw_version": "2\n", lpc: q35Registers[:64]}, nil},
		{"addresses hidden from users", tco, map[string]string{"DOG/identity": "iTCO_wdt\n", "DOG/fw_version": "2\n", lpc: q35Registers,
			"proc/iomem": "00000000-00000000 : iTCO_wdt\n"}, fs.ErrPermission},
		{"no register in memory", tco, map[string]string{"DOG/identity": "iTCO_wdt\n", "DOG/fw_version": "2\n", lpc: q35Registers, "proc/iomem": ""}, nil},
		{"no such device", "virtual", map[string]string{"DOG/identity": "i6300ESB timer\n"}, nil},
		{"no table", "platform/wdat_wdt", map[string]string{"DOG/identity": "wdat_wdt\n"}, fs.ErrNotExist},
		{"half a table", "platform/wdat_wdt", map[string]string{"DOG/identity": "wdat_wdt\n", acpi: wdatOf(t, times, q35...)[:100]}, nil},
		{"a kernel that would not know", "platform/wdat_wdt", map[string]string{"DOG/identity": "wdat_wdt\n", host: bridge,
			acpi: wdatOf(t, times, append(q35[:1:1], q35[2:]...)...)}, nil},
		{"a table without a start", "platform/wdat_wdt", map[string]string{"DOG/identity": "wdat_wdt\n", host: bridge, acpi: wdatOf(t, times, q35[:3]...)}, nil},
		{"too short a time", "platform/wdat_wdt", map[string]string{"DOG/identity": "wdat_wdt\n", host: bridge,
			acpi: wdatOf(t, wdat{Period: 100, Min: 4, Max: 0xff}, q35...)}, nil},
		{"a register elsewhere", "platform/wdat_wdt", map[string]string{"DOG/identity": "wdat_wdt\n", host: bridge,
			acpi: wdatOf(t, times, append(q35[:3:3], remote)...)}, errors.ErrUnsupported},
	} {
		r, err := Find(machine(t, tt.device, tt.files))
		if err == nil || tt.want != nil && !errors.Is(err, tt.want) {
			t.Errorf("%s: %s, %v; want %v", tt.name, r, err, tt.want)
		}
	}
	if _, err := Find(t.TempDir()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no watchdog at all: %v; want fs.ErrNotExist", err)
	}
}

func TestRaspberryPi(t *testing.T) {
	root := machine(t, "platform/soc/fe100000.watchdog/bcm2835-wdt", map[string]string{"DOG/identity": "Broadcom BCM2835 Watchdog timer\n", "run/other": ""})
	if r, err := Find(root); err == nil || r != nil {
		t.Errorf("recipe %q, %v, though it is not known how long a boot takes", r, err)
	}
	findAfter := func(boot time.Duration) (Recipe, error) {
		if err := NoteArmed(root, boot); err != nil {
			t.Fatal(err)
		}
		return Find(root)
	}
	if r, err := findAfter(9 * time.Second); r != nil || err == nil || !strings.Contains(err.Error(), "after 9s") {
		t.Errorf("recipe %q, %v after a slow boot; want none, and the reason", r, err)
	}
	r, err := findAfter(3500 * time.Millisecond)
	if want := "write_dword/0xfe100024/0x5a0fffff write_dword/0xfe10001c/0x5a000020/0xff000030"; err != nil || r.String() != want {
		t.Errorf("recipe %q, %v; want %q", r, err, want)
	}
}
