package runner

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/sweep"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/build/disk"
)

// stickSeed is the seed of a stick, with a hostname and further keys below cairn. The installed machine runs no pods.
const stickSeed = "hostname: %s\nssh_authorized_keys: [ssh-ed25519 AAAA owner@laptop]\ncairn: {server_url: 'https://10.0.2.2:1', token: none, %s}\n"

// emptyDisk returns the path of a disk of 5 GB.
func emptyDisk(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "target.img")
	must(t, os.WriteFile(path, nil, 0o600))
	must(t, os.Truncate(path, 5_000_003_584))
	return path
}

// restart starts m with other drives, once it is off.
func restart(t *testing.T, m *VM, drives ...[]string) {
	t.Helper()
	select {
	case <-m.Done():
	case <-time.After(bootLimit):
		t.Fatal("the machine is still on")
	}
	m.o.Drive = slices.Concat(drives...)
	m.shell = &Shell{addr: m.shell.addr, signer: m.shell.signer} // each disk has its own host key
	must(t, m.Start(t.Context()))
}

// TestVMInstall installs silently on an empty disk, and then by command over that installation. Power cuts follow for both.
func TestVMInstall(t *testing.T) {
	lane.Require(t, "vm")
	target := emptyDisk(t)
	m := vmWith(t, VMOptions{}, fmt.Sprintf(stickSeed, "till-1", "install: {silent: true, power_off: true}"))
	stick, alone := drive(m.Disk(), "virtio-blk-pci,bootindex=1"), drive(target, "virtio-blk-pci,bootindex=1")
	first := newCutter(t, target)
	m.o.Drive = slices.Concat(stick, first.drive)
	power(t, m)
	expect(t, m, `ALL OF /dev/vdb  5.0 GB WILL BE ERASED`, `Cairn is installed on /dev/vdb`)
	t.Logf("installed %.0f s after power-on", time.Since(m.PowerOn()).Seconds())
	restart(t, m, alone)
	expect(t, m, `was grown to the end`, `node till-1, slot a \(confirmed\)`)
	prints(t, m, "echo mine > /var/kept; cairnctl status; cairnctl poweroff", `(?m)^ *join `) // a node, though its seed says install

	lane.Long(t, "pkg/boot/install")
	restart(t, m, stick, drive(target, "virtio-blk-pci"))
	expect(t, m, `installed on /dev/vdb already`)
	must(t, m.Kill())

	reseed(t, m, "config.yaml", fmt.Sprintf(stickSeed, "stick", ""))
	second := newCutter(t, target)
	restart(t, m, stick, second.drive)
	expect(t, m, `node stick`)
	prints(t, m, "cairnctl install /dev/vda --yes 2>&1 || true", `no disk to install on`)
	if out, err := m.Run(within(t, bootLimit), "cairnctl install --yes --then poweroff 2>&1"); err != nil {
		t.Fatal(out, err)
	}
	restart(t, m, alone)
	expect(t, m, `node till-1, slot b \(confirmed\)`)
	prints(t, m, "cat /var/kept; cairnctl poweroff", `^mine\n`)

	t.Run("cuts on an empty disk", func(t *testing.T) { first.boot(t, 20, `installation incomplete|node till-1, slot a`) })
	t.Run("cuts over Cairn", func(t *testing.T) { second.boot(t, 8, `node till-1, slot [ab] \(confirmed\)`) })
}

// TestVMInstallAsks starts a USB stick without configuration by UEFI, and answers on its console. One of the two other disks has
// sectors of 4096 bytes.
func TestVMInstallAsks(t *testing.T) {
	lane.Require(t, "vm")
	lane.Long(t, "pkg/boot/install")
	input, answer := keyboard(t)
	m := vmWith(t, VMOptions{Firmware: vm.UEFI, Input: input}, "")
	other := filepath.Join(t.TempDir(), "other.img")
	must(t, disk.Copy(emptyDisk(t), other))
	large := drive(emptyDisk(t), "virtio-blk-pci,bootindex=2,logical_block_size=4096,physical_block_size=4096")
	m.o.Drive = slices.Concat([]string{"-device", "qemu-xhci"}, drive(m.Disk(), "usb-storage,bootindex=1"), drive(other, "virtio-blk-pci"), large)
	power(t, m)
	answer(m, `Which one\? `, "vdb")
	answer(m, `This stick has no configuration.*: `, served(t, func() string {
		return ownersKey.ReplaceAllLiteralString(fmt.Sprintf(stickSeed, "till-2", ""), m.publicKey())
	}))
	answer(m, `Type "vdb" to continue: `, "vdb")
	expect(t, m, `ALL OF /dev/vdb`, `Cairn is installed on /dev/vdb`)
	restart(t, m, large)
	expect(t, m, `was grown to the end`, `node till-2, slot a \(confirmed\)`)
	prints(t, m, "cat /sys/block/vda/queue/logical_block_size", `^4096`)
}

// cutter records what an installation writes to a disk, and boots what a power cut would leave.
type cutter struct {
	base, log string
	drive     []string // QEMU's options for the disk
}

func newCutter(t *testing.T, target string) cutter {
	t.Helper()
	dir := t.TempDir()
	c := cutter{base: filepath.Join(dir, "base.img"), log: filepath.Join(dir, "writes.log")}
	must(t, disk.Copy(target, c.base))
	args, err := sweep.Arguments(target, c.log)
	must(t, err)
	c.drive = append(args[:2], "-device", "virtio-blk-pci,drive=recorded,write-cache=on")
	return c
}

// boot cuts the power at n moments, and expects pattern on the console of a machine that starts from the disk. Half of the moments
// are spread evenly; the others are the first and last flushes.
func (c cutter) boot(t *testing.T, n int, pattern string) {
	rec, done, err := sweep.Open(c.base, c.log)
	must(t, err)
	defer done()
	var flushes, moments []int
	for i, e := range rec.Entries {
		if e.Flags&sweep.Flush != 0 && i > 0 && rec.Entries[i-1].Count > 0 {
			flushes = append(flushes, i)
		}
	}
	for i := range n / 2 {
		moments = append(moments, (2*i+1)*len(rec.Entries)/n)
	}
	moments = slices.Concat(moments, flushes[1:1+n/4], flushes[len(flushes)-n/4:]) // the first write leaves an empty disk empty
	state := filepath.Join(t.TempDir(), "state.img")
	must(t, disk.Copy(c.base, state))
	f, err := os.OpenFile(state, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	count := map[string]int{}
	for i, e := range rec.Entries {
		if slices.Contains(moments, i) {
			// Without graphics the BIOS prints on the serial port.
			m, err := vm.Start(t.Context(), vm.Config{Disk: state, Snapshot: true, MemoryMiB: 1024, Args: []string{"-machine", "graphics=off"}})
			must(t, err)
			said, err := m.WaitConsole(within(t, 3*time.Minute), regexp.MustCompile("("+pattern+")"))
			if must(t, m.Kill()); err != nil {
				t.Fatalf("cut before write %d of %d: %v", i, len(rec.Entries), err)
			}
			count[said.Groups[0]]++
		}
		if e.Count > 0 {
			_, err := io.Copy(io.NewOffsetWriter(f, e.Sector*sweep.SectorSize), io.NewSectionReader(rec.Log, e.Data, e.End-e.Data))
			must(t, err)
		}
	}
	t.Logf("%d cuts in %d writes: %v", n, len(rec.Entries), count)
}
