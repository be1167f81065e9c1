package runner

import (
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/image"
)

// upgradePace is by how much the clock of an emulated machine that upgrades is slowed, so that its deadlines are those of a
// real one.
const upgradePace = 5

// busyPace is by how much the clock of a busy emulated machine is slowed, so that its control plane meets its deadlines.
const busyPace = 3

// trialLimit bounds a trial in emulation: a boot to Ready, and the settling.
const trialLimit = 20 * time.Minute

// says waits for a line on the console, of those after from.
func (m *VM) says(t *testing.T, pattern string, from int, limit time.Duration) (line Line, next int) {
	t.Helper()
	line, next, err := m.Console().Wait(within(t, limit), regexp.MustCompile(pattern), from)
	if err != nil {
		t.Fatal(err)
	}
	return line, next
}

// startUpgradingServer boots a server that upgrades from r, to its served page.
func startUpgradingServer(t *testing.T, built *image.Output, r *releases, firmware vm.Firmware) *VM {
	t.Helper()
	m := newTestVM(t, built, VMOptions{Pace: newPace(t, upgradePace), Firmware: firmware, Config: fmt.Appendf(nil,
		"cairn: {upgrade: {source: %s}, health: {settle: 10s, deadline: 5m}}\n", r.url)})
	power(t, m)
	check(within(t, bootLimit), t, m, built, m.o.Dir)
	return m
}

// TestBoardUpgrade upgrades a server by each firmware, and rolls it back by command. It serves its page after each step.
func TestBoardUpgrade(t *testing.T) {
	lane.Release(t, 40, lane.ARM64, lane.ARMv7)
	built := builtImage(t)
	r := newReleases(t, built, vary(t, built, variant.Variant{Version: nextVersion}))
	for _, firmware := range vm.Firmwares(built.Target) {
		t.Run(string(firmware), func(t *testing.T) {
			m := startUpgradingServer(t, built, r, firmware)
			upgradeTo(t, m, nextVersion)
			check(within(t, bootLimit), t, m, built, m.o.Dir)
			rollBackTo(t, m, built.Release.Version)
			check(within(t, bootLimit), t, m, built, m.o.Dir)
		})
	}
}

// TestVMDamagedSlot damages the confirmed slot of a machine: first its root, then its kernel. The release in the other slot
// starts, and an upgrade writes the damaged one anew. The machine is an agent without a server, which is never healthy.
func TestVMDamagedSlot(t *testing.T) {
	lane.Long(t, 5, lane.VM)
	built := builtImage(t)
	r := newReleases(t, built, vary(t, built, variant.Variant{Version: nextVersion}))
	m := newTestVM(t, built, VMOptions{Config: fmt.Appendf(nil, lonelyAgent, r.url)})
	restart := func() {
		t.Helper()
		if err := m.Kill(); err != nil {
			t.Fatal(err)
		}
		power(t, m)
	}
	damage := func(write func(image string) error) {
		t.Helper()
		if err := errors.Join(m.Kill(), write(m.Disk())); err != nil {
			t.Fatal(err)
		}
		power(t, m)
	}
	power(t, m)
	command(t, m, "cairnctl upgrade --prepare --to "+nextVersion)

	damage(func(image string) error { return imagefile.WriteAt(image, partition.RootA, make([]byte, 512), 1024) }) // the superblock
	expect(t, m, `CAIRN CANNOT START`)
	restart() // once may be a bad contact
	expect(t, m, `The release in slot b is tried next`, `slot b \(trial\)`, `is not healthy, but cannot be rolled back: slot a is damaged`)
	awaitUpgrades(t, m, "slot b is confirmed", func(st upgradeStatus) error {
		return unless(st.Slot == slot.B && st.Confirmed == slot.B && st.Trial == "" && st.Doing == "", "%+v", st)
	})
	command(t, m, "cairnctl upgrade --no-reboot --to "+built.Release.Version+" && cairnctl upgrade cancel")

	damage(func(image string) error { // a worn sector of the kernel
		kernel, err := imagefile.ReadFile(image, partition.BootB, "vmlinuz")
		if err != nil {
			return err
		}
		clear(kernel[len(kernel)/2:][:512])
		return imagefile.Put(image, partition.BootB, map[string][]byte{"vmlinuz": kernel})
	})
	expect(t, m, `slot b is damaged`, `slot a \(unknown\)`)
	st := awaitUpgrades(t, m, "slot a runs", func(st upgradeStatus) error { return unless(st.Doing == "", "%s", st.Doing) })
	if st.Slot != slot.A || !st.Stray || st.Confirmed != slot.B {
		t.Errorf("status %+v; want slot a in place of slot b", st)
	}
	command(t, m, "cairnctl upgrade --no-reboot --to "+nextVersion)
	if st := upgradesOf(t, m); st.Confirmed != slot.A || st.Trial != slot.B || st.Stray {
		t.Errorf("status %+v; want slot b, written anew, on trial beside slot a", st)
	}
}
