package runner

import (
	"fmt"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// TestVMKernelArguments gives a machine an argument that works, upgrades it, and gives it one with which its kernel panics.
func TestVMKernelArguments(t *testing.T) {
	lane.Require(t, "vm")
	lane.Long(t, "images", "pkg/boot/bootloader")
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
