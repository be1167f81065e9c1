package grub_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/bootloader/selector"
	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/image"
)

// q35 arms the watchdog of QEMU's chipset as package recipe does it, but for the time: twice 4.8 s.
const q35 = "0:1f.0/0.l=29188086 0:1f.0/40.l=601 outw/0x668/0x800/0x900 outw/0x672/0x8/0x3ff outw/0x664/0x8 outw/0x666/0x2 " +
	"outw/0x660/0x1 outw/0x668/0x0/0x901 write_dword/0xfed1f410/0x0/0x20 inw/0x672=8"

// describe puts a description of a watchdog on an image.
func describe(image, watchdog string) error {
	data, err := slot.EncodeBlock(slot.Size, slot.Variable{Name: "watchdog", Value: watchdog})
	if err != nil {
		return err
	}
	return imagefile.Put(image, partition.System, map[string][]byte{bootloader.Watchdog: data})
}

// TestWatchdog holds that GRUB arms the watchdog that is described, for a slot on trial, and nothing else.
func TestWatchdog(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	image := base(t)
	for _, tt := range []struct {
		name, watchdog string
		state          slot.State
		want           string // what GRUB says; the kernel that follows says nothing
	}{
		{"this machine's", q35, trialB, "the watchdog is armed"},
		{"another chipset's", strings.Replace(q35, "2918", "3a18", 1), trialB, "no watchdog is armed"},
		{"another place", strings.Replace(q35, "=601", "=401", 1), trialB, "no watchdog is armed"},
		{"no such device", "0:1f.5/0.l=29188086 " + q35, trialB, "no watchdog is armed"},
		{"a command", "reboot " + q35, trialB, "no watchdog is armed"},
		{"a port that does not keep it", strings.Replace(q35, "=8", "=9", 1), trialB, "no watchdog is armed"},
		{"none", "", trialB, "no watchdog is armed"},
		{"no trial", q35, confirmedA, "starting slot a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			own := filepath.Join(t.TempDir(), "disk.img")
			if err := disk.Copy(image, own); err != nil {
				t.Fatal(err)
			}
			if err := put(partition.System, disk.StateFiles[1], []byte(block(tt.state)))(own); err != nil {
				t.Fatal(err)
			}
			if err := describe(own, tt.watchdog); err != nil {
				t.Fatal(err)
			}
			model := selector.GRUB(read(own, false))
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			m, err := vm.Start(ctx, vm.Config{Disk: own, MemoryMiB: 256, CPUs: 1, Watchdog: true, NoReboot: true})
			if err != nil {
				t.Fatal(err)
			}
			defer m.Kill()
			said, err := m.WaitConsole(ctx, regexp.MustCompile(`cairn: .*(the watchdog is armed|no watchdog is armed|starting slot a)`))
			if err != nil || said.Groups[0] != tt.want {
				t.Errorf("GRUB said %q, %v; want %q; console:\n%q", said.Groups, err, tt.want, m.Transcript())
			}
			if armed := tt.state == trialB && tt.watchdog != ""; armed != (model.Watchdog != "") {
				t.Errorf("the model arms by %q", model.Watchdog)
			}
		})
	}
}

// TestHangingKernel puts a kernel on trial that hangs with interrupts off at its first instruction. Nobody touches the
// machine until the confirmed slot's kernel runs.
func TestHangingKernel(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	built, err := image.Load(os.Getenv("CAIRN_IMAGES"))
	if err != nil {
		t.Fatal(err)
	}
	good, err := imagefile.ReadFile(built.Disk, partition.BootA, "vmlinuz")
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "vmlinuz")
	if err := variant.HangingKernel(built, path); err != nil {
		t.Fatal(err)
	}
	hangs, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	image := baseOf(t, good, []byte("no initramfs"))
	for _, err := range []error{
		slotKernel(image, partition.BootB, hangs),
		put(partition.System, disk.StateFiles[1], []byte(block(trialB)))(image), describe(image, q35),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, firmware := range []vm.Firmware{vm.BIOS, vm.UEFI} {
		t.Run(string(firmware), func(t *testing.T) {
			own := filepath.Join(t.TempDir(), "disk.img")
			if err := disk.Copy(image, own); err != nil {
				t.Fatal(err)
			}
			testHangingKernel(t, own, firmware)
		})
	}
}

func testHangingKernel(t *testing.T, image string, firmware vm.Firmware) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	m, err := vm.Start(ctx, vm.Config{Disk: image, Firmware: firmware, MemoryMiB: 512, CPUs: 1, Watchdog: true})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Kill()
	for _, line := range []string{
		"slot b is on trial, tries left after this one: 2", "slot b is on trial, tries left after this one: 1",
		"slot b is on trial, tries left after this one: 0", "slot b has no tries left", "starting slot a", "Linux version",
	} {
		said, err := m.WaitConsole(ctx, regexp.MustCompile(regexp.QuoteMeta(line)))
		if err != nil {
			t.Fatalf("%v; console:\n%q", err, m.Transcript())
		}
		t.Logf("%5.1f s: %s", said.At.Seconds(), line)
	}
}

// slotKernel replaces a slot's kernel and its checksum, which is the first of the list.
func slotKernel(image, name string, data []byte) error {
	sums, err := imagefile.ReadFile(image, name, "sha256sums")
	if err != nil {
		return err
	}
	_, rest, _ := bytes.Cut(sums, []byte("\n"))
	return imagefile.Put(image, name, map[string][]byte{
		"vmlinuz": data, "sha256sums": fmt.Appendf(nil, "%x  vmlinuz\n%s", sha256.Sum256(data), rest),
	})
}
