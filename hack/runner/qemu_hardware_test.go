package runner

import (
	"fmt"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/build/disk"
)

// TestVMKernelArguments gives a machine an argument that works, upgrades it, and gives it one with which its kernel panics.
func TestVMKernelArguments(t *testing.T) {
	lane.Long(t, 8, lane.VM)
	s, _ := newShop(t, lonelyAgent)
	power(t, s.VM)
	const (
		set  = "echo 'cairn: {kernel_args: [%s]}' > /var/lib/cairn/config.d/kernel.yaml && cairnctl reboot"
		good = "usbcore.autosuspend=-1"
	)
	from := 0
	says := func(patterns ...string) {
		t.Helper()
		for _, p := range patterns {
			_, from = s.says(t, p, from, trialLimit)
		}
	}
	command(t, s.VM, fmt.Sprintf(set, good))
	says("restarts to use them", "Command line: .* "+good, "services started")
	command(t, s.VM, "cairnctl upgrade")
	says("Command line: .*cairn.slot=b .* "+good, `slot a \(confirmed\)`) // without a server the new release does not stay
	command(t, s.VM, fmt.Sprintf(set, "rdinit=/none"))
	says("restarts to use them", "Kernel panic", "Kernel panic", "Kernel panic", "runs without them", "services started")
}

// TestVMLargeSectors takes a machine whose disk has sectors of 4096 bytes to a new release and back. GRUB and Linux both write the
// slot state on the way.
func TestVMLargeSectors(t *testing.T) {
	lane.Long(t, 5, lane.VM)
	s, _ := newShop(t, lonelyAgent)
	m := s.VM
	m.o.Firmware = vm.UEFI
	if err := disk.ForLargeSectors(m.Disk()); err != nil {
		t.Fatal(err)
	}
	m.o.Drive = []string{
		"-drive", "if=none,id=disk,format=raw,cache=writethrough,file=" + m.Disk(),
		"-device", "virtio-blk-pci,drive=disk,bootindex=1,logical_block_size=4096,physical_block_size=4096",
	}
	power(t, m)
	expect(t, m, "was grown to the end", `slot a \(confirmed\)`)
	command(t, m, "cairnctl upgrade")
	expect(t, m, "tries left after this one: 2", `slot b \(trial\)`, `slot a \(confirmed\)`)
}
