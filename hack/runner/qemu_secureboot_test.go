package runner

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
)

// enrolment is the table in the manual's secure-boot.md: each key, after what the screen shows.
var enrolment = []struct{ screen, key string }{
	{`Verification failed`, "ret"},
	{`Press any key to perform MOK management`, "spc"},
	{`Enroll hash from disk`, "down"}, {`Enroll key from disk`, "ret"},
	{`CAIRN_(SYS|EFI)`, "ret"},
	{`cairn\.cer`, "ret"},
	{`Continue`, "down"}, {`Continue`, "ret"},
	{`Yes`, "down"}, {`Yes`, "ret"},
	{`Reboot`, "ret"},
}

// TestVMSecureBoot gives a PC with Microsoft's keys a USB drive or a CD. A person enrols the certificate, and Cairn installs itself.
func TestVMSecureBoot(t *testing.T) {
	lane.Long(t, 6, lane.VM)
	seed := fmt.Sprintf(usbSeed, "till-1", "install: {silent: true, power_off: true}")
	for name, medium := range map[string]func(*testing.T, *VM) []string{
		"USB drive": func(_ *testing.T, m *VM) []string {
			return append([]string{"-device", "qemu-xhci"}, drive(m.Disk(), "usb-storage,bootindex=1")...)
		},
		"CD": func(t *testing.T, m *VM) []string {
			b, err := image.New(t.Context(), image.Options{Repo: "../.."})
			must(t, err)
			path := filepath.Join(t.TempDir(), "cairn.iso")
			must(t, b.ISO(t.Context(), builtImage(t), ownersKey.ReplaceAllLiteral([]byte(seed), []byte(m.publicKey())), path))
			return []string{"-drive", "if=none,id=cd,media=cdrom,file=" + path, "-device", "ide-cd,drive=cd,bootindex=1"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, target := vmWith(t, VMOptions{Firmware: vm.SecureBoot}, seed), emptyDisk(t)
			m.o.Drive = append(medium(t, m), drive(target, "virtio-blk-pci")...)
			power(t, m)
			for _, step := range enrolment {
				_, err := m.machine.WaitConsole(within(t, 3*time.Minute), regexp.MustCompile(step.screen))
				must(t, err)
				must(t, m.machine.Press(t.Context(), step.key))
			}
			expect(t, m, `Cairn is installed on /dev/vda`)
			restart(t, m, drive(target, "virtio-blk-pci,bootindex=1"))
			showsStatus(t, m, `(?s)till-1.*Secure Boot +on`)
			answers(t, m, "cat /sys/kernel/security/lockdown", `\[integrity\]`)
			noPhaseFailed(t, m)
		})
	}
}

// TestVMMeasuredBoot has a thief try the three ways to run code in GRUB that the TPM does not see. Secure Boot is off.
func TestVMMeasuredBoot(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	m := newTestVM(t, builtImage(t), VMOptions{Firmware: vm.UEFI, TPM: true, Config: []byte("cairn: {" + agentKeys + "}")})
	steps, err := slot.EncodeBlock(slot.Size, slot.Variable{Name: "watchdog", Value: "outb/0x80/0x1"})
	must(t, err)
	trial, err := slot.State{Seq: 9, Confirmed: slot.B, Trial: slot.A, Tries: 3}.Encode()
	must(t, err)
	// If GRUB read this module, it could not measure, and would start no kernel.
	must(t, imagefile.Put(m.Disk(), partition.System, disk.Files{bootloader.Watchdog: steps, bootloader.State2: trial, "cairn/x86_64-efi/tpm.mod": []byte("the thief's")}))
	power(t, m)
	expect(t, m, `the watchdog is armed until`)
	log, err := base64.StdEncoding.DecodeString(shows(t, m, "base64 -w0 "+tpm.LogPath, `^\S{100,}$`))
	must(t, err)
	events, err := tpm.ParseLog(log)
	must(t, err)
	if !slices.ContainsFunc(events, func(e tpm.Event) bool { return e.PCR == 9 && e.Digest == sha256.Sum256(steps) }) {
		t.Errorf("PCR 9 lacks %s", bootloader.Watchdog)
	}
	must(t, m.Kill())

	// A kernel without an EFI header gets no log from the firmware. So the test computes PCR 9.
	kernel, err := imagefile.ReadFile(m.Disk(), partition.BootA, "vmlinuz")
	must(t, err)
	initramfs, err := imagefile.ReadFile(m.Disk(), partition.BootA, "initramfs.img")
	must(t, err)
	sums, err := imagefile.ReadFile(m.Disk(), partition.BootA, "sha256sums")
	must(t, err)
	withoutEFIHeader := slices.Concat([]byte{0, 0}, kernel[2:])
	sums = bytes.Replace(sums, fmt.Appendf(nil, "%x", sha256.Sum256(kernel)), fmt.Appendf(nil, "%x", sha256.Sum256(withoutEFIHeader)), 1)
	must(t, imagefile.Put(m.Disk(), partition.BootA, disk.Files{"vmlinuz": withoutEFIHeader, "sha256sums": sums}))
	power(t, m)
	want := tpm.State{}
	for _, file := range [][]byte{withoutEFIHeader, withoutEFIHeader, initramfs, steps} { // GRUB opens the kernel once for each protocol
		want.Extend(9, sha256.Sum256(file))
	}
	if got := shows(t, m, "cat /sys/class/tpm/tpm0/pcr-sha256/9", `^\w{64}$`); got != fmt.Sprintf("%X", want[9]) {
		t.Errorf("PCR 9 is %s, want %X", got, want[9])
	}
}
