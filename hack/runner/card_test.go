package runner

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
)

// raspberryPi is a board as Raspberry Pi's documentation describes it: "The boot folder", "config.txt", "Conditional filters".
type raspberryPi struct {
	model      string // that the firmware writes into the device tree
	filters    string // of config.txt that hold on it
	firmware   string // files that it loads
	tree       string // the device tree that it asks for under upstream_kernel=1
	compatible string // what the right device tree says
}

const pi3Firmware, pi4Firmware = "bootcode.bin start.elf fixup.dat", "start4.elf fixup4.dat"

// raspberryPis has the boards by their names in the manual.
var raspberryPis = map[string]raspberryPi{
	"2 B":      {"2 Model B", "pi2", pi3Firmware, "bcm2836-rpi-2-b.dtb", "2-model-b"},
	"3 A+":     {"3 Model A Plus", "pi3 pi3+", pi3Firmware, "bcm2837-rpi-3-a-plus.dtb", "3-model-a-plus"},
	"3 B":      {"3 Model B", "pi3", pi3Firmware, "bcm2837-rpi-3-b.dtb", "3-model-b"},
	"3 B+":     {"3 Model B Plus", "pi3 pi3+", pi3Firmware, "bcm2837-rpi-3-b-plus.dtb", "3-model-b-plus"},
	"Zero 2 W": {"Zero 2 W", "pi0 pi0w pi02", pi3Firmware, "bcm2837-rpi-zero-2.dtb", "model-zero-2-w"},
	"4 B":      {"4 Model B", "pi4", pi4Firmware, "bcm2711-rpi-4-b.dtb", "4-model-b"},
	"400":      {"400", "pi4 pi400", pi4Firmware, "bcm2711-rpi-400.dtb", "400"},
	"CM4":      {"Compute Module 4", "pi4 cm4", pi4Firmware, "bcm2711-rpi-cm4.dtb", "4-compute-module"},
}

// settings reads config.txt as the board does.
func (b raspberryPi) settings(config []byte) map[string]string {
	all, holds := map[string]string{}, true
	for _, line := range strings.Split(string(config), "\n") {
		if strings.HasPrefix(line, "[") {
			holds = slices.Contains(strings.Fields(b.filters+" all"), strings.Trim(line, "[]"))
		} else if key, value, ok := strings.Cut(line, "="); ok && holds {
			all[key] = value
		}
	}
	return all
}

func firstSector(t *testing.T, disk string) []byte {
	t.Helper()
	f, err := os.Open(disk)
	must(t, err)
	defer f.Close()
	sector := make([]byte, 512)
	_, err = f.ReadAt(sector, 0)
	must(t, err)
	return sector
}

// TestBoardCard reads the image as ROM, firmware, U-Boot and GRUB do, for each board of the manual. It reads with mtools,
// not with the library that wrote it.
func TestBoardCard(t *testing.T) {
	lane.Release(t, 1, lane.ARM64, lane.ARMv7)
	built := builtImage(t)
	f, err := os.Open(built.Disk)
	must(t, err)
	defer f.Close()
	table, err := blockdev.ReadTable(f, 512)
	must(t, err)
	system, boot := table.Partitions[partition.SystemNumber-1], table.Partitions[partition.BootANumber-1]
	mbr := firstSector(t, built.Disk)[446:]
	sectors := func(at int) int64 { return 512 * int64(binary.LittleEndian.Uint32(mbr[at:])) }
	if mbr[4] != 0x0c || sectors(8) != system.Start || sectors(12) != system.Size || mbr[16+4] != 0xee || sectors(16+8) != 512 || string(mbr[64:]) != "\x55\xaa" {
		t.Fatalf("MBR %x; want FAT32 at %+v, then the GPT's entry", mbr, system)
	}
	for _, p := range []blockdev.Partition{system, boot} {
		line := fmt.Sprintf("dd if=%s of=%s bs=1M skip=%d count=%d conv=sparse && fsck.fat -n %[2]s", built.Disk, filepath.Join(t.TempDir(), "fat"), p.Start>>20, p.Size>>20)
		if out, err := exec.Command("sh", "-c", line).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", p.Name, err, out)
		}
	}
	read := func(p blockdev.Partition, name, holding string) []byte {
		t.Helper()
		data, err := exec.Command("mtype", "-i", fmt.Sprintf("%s@@%d", built.Disk, p.Start), "::"+name).Output()
		if err != nil || len(data) == 0 || !bytes.Contains(data, []byte(holding)) {
			t.Fatalf("%s of %s: %v, %d bytes; want %q in it", name, p.Name, err, len(data), holding)
		}
		return data
	}
	read(system, built.Target.EFI, "cairn: starting slot")
	read(boot, "sha256sums", disk.DeviceTreesFile+"\n")
	trees := filepath.Join(t.TempDir(), disk.DeviceTreesFile)
	must(t, os.WriteFile(trees, read(boot, disk.DeviceTreesFile, ""), 0o600))
	if superblock := unsquashfs(t, "-stat", trees); !strings.Contains(superblock, "Inodes are uncompressed") {
		t.Errorf("GRUB is slow to find a device tree among compressed inodes:\n%s", superblock)
	}
	manual, err := os.ReadFile(filepath.Join(built.Tree, "usr/share/doc/cairn/boards.md"))
	must(t, err)
	rows := regexp.MustCompile(`(?m)^\| Pi (.*?) +\| `+built.Target.Name).FindAllStringSubmatch(string(manual), -1)
	if len(rows) == 0 {
		t.Fatal("the manual names no board")
	}
	bits, loader := "1", "BOOTAA64.EFI"
	if built.Target == target.ARMv7 {
		bits, loader = "0", "BOOTARM.EFI"
	}
	for _, row := range rows {
		b, known := raspberryPis[row[1]]
		settings := b.settings(read(system, "config.txt", ""))
		if !known || settings["arm_64bit"] != bits || settings["upstream_kernel"] != "1" || settings["enable_uart"] != "1" {
			t.Fatalf("Pi %s: %+v reads %v", row[1], b, settings)
		}
		for name := range strings.FieldsSeq(b.firmware) {
			data := read(system, name, map[string]string{".elf": b.model + "\x00"}[filepath.Ext(name)]) // the firmware knows the board
			if old := regexp.MustCompile(`VC_BUILD_ID_TIME: \w+ +\d+ 202[0-5]`).Find(data); old != nil {
				t.Errorf("%s may be too old for today's EEPROMs: %s", name, old)
			}
		}
		read(system, settings["kernel"], loader)
		read(system, settings["kernel"], "bootdelay=-2\x00bootcmd=")
		read(system, cmp.Or(settings["device_tree"], b.tree), "raspberrypi,"+b.compatible+"\x00")
		if tree := unsquashfs(t, "-cat", trees, "model/Raspberry Pi "+b.model); !strings.Contains(tree, "raspberrypi,"+b.compatible+"\x00") {
			t.Errorf("Pi %s: the slot has another board's device tree for it", row[1])
		}
	}
}

// unsquashfs runs that program and returns its output.
func unsquashfs(t *testing.T, args ...string) string {
	t.Helper()
	tools := debianTree(t, disk.DeviceTreePackages...)
	out, err := child.Output(debian.Command(t.Context(), tools, "usr/bin/unsquashfs", args...))
	must(t, err)
	return out
}

// TestBoardDeviceTrees has GRUB choose a device tree on machines that claim to be boards. None of them gets further than that.
// Only UEFI takes the board's name from QEMU.
func TestBoardDeviceTrees(t *testing.T) {
	lane.Release(t, 2, lane.ARM64)
	built := builtImage(t)
	const rock, nanoPi, kernelStarts = "Radxa ROCK 5B", "rockchip/rk3568-nanopi-r5s.dtb", "EFI stub"
	card := filepath.Join(t.TempDir(), "disk.img")
	must(t, disk.Copy(built.Disk, card))
	for _, c := range []struct{ model, argument, want string }{
		{rock, "quiet", "the device tree is the slot's, for " + rock},
		{rock, "devicetree=" + nanoPi, "the device tree is the slot's, for " + nanoPi},
		{rock, "devicetree=firmware", kernelStarts},
		{"A server", "devicetree=rockchip/typo.dtb", "slot a has no device tree rockchip/typo.dtb"},
	} {
		must(t, imagefile.PrepareBoot(card, []byte("cairn: {kernel_args: ["+c.argument+"]}")))
		m, err := vm.Start(t.Context(), vm.Config{
			Disk: card, Target: built.Target, Firmware: vm.UEFI, MemoryMiB: 512, CPUs: 1, Args: []string{"-smbios", "type=1,product=" + c.model},
		})
		must(t, err)
		said, err := m.WaitConsole(within(t, bootLimit), regexp.MustCompile(`(cairn: [^\n]*device tree[^\n]*\n|`+kernelStarts+`)`))
		must(t, m.Kill())
		if err != nil || !strings.Contains(said.Groups[0], c.want) {
			t.Errorf("%+v: %v; console:\n%s", c, err, m.Transcript())
		}
	}
}
