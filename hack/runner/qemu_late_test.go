package runner

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// withLateDrive makes a machine, and a function that plugs a USB drive into it. options are those of QEMU's -drive. The clocks are
// slowed, so that an emulated machine gets as far within its waits as a real one.
func withLateDrive(t *testing.T, seed, options string) (m *VM, plug func()) {
	t.Helper()
	pace := newPace(t, upgradePace)
	m = vmWith(t, VMOptions{Pace: pace}, seed)
	m.o.Drive = append(drive(m.Disk(), "virtio-blk-pci,bootindex=1"), "-device", "qemu-xhci", "-drive", "if=none,id=late,format=raw,"+options)
	return m, func() {
		t.Helper()
		must(t, m.machine.Plug(t.Context(), map[string]string{"driver": "usb-storage", "drive": "late"}))
	}
}

// TestVMLateDevices plugs in a CD with a config file when init has begun to look for one. That file loads the only watchdog, and
// sets the time back, as the driver of a hardware clock with an empty battery does.
func TestVMLateDevices(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	const userData = "hostname: from-cd\nboot_cmd: [date -s 2001-01-01]\nrun_cmd: [date +%s > /run/time]\ncairn: {modules: [softdog]}\n"
	m, plug := withLateDrive(t, fmt.Sprintf(usbSeed, "from-seed", "data_sources: [cdrom]"), "media=cdrom,file="+cd(t, userData))
	m.o.Drive = append(m.o.Drive, "-device", "ide-cd")                   // an empty drive, which comes first
	m.o.Watchdog, m.o.Drive = false, append(m.o.Drive, "-machine", "pc") // its chipset has no watchdog
	power(t, m)
	expect(t, m, `phase \S+ etc`)
	plug()
	expect(t, m, "services started")
	noPhaseFailed(t, m)
	command(t, m, "true") // SSH answers
	if got, want := does(t, m, "echo $(hostname) $(cat /sys/class/watchdog/*/identity /sys/class/watchdog/*/state)"), "from-cd Software Watchdog active"; got != want {
		t.Errorf("the hostname and the watchdog are %q; want %q", got, want)
	}
	now, err := strconv.ParseInt(does(t, m, "cat /run/time"), 10, 64)
	if built := builtImage(t).Release.BuildTime; err != nil || now < built {
		t.Errorf("before the services started, the time was %d (%v); want at least %d, when the release was built", now, err, built)
	}
}

// TestVMLateSecondDisk plugs in a second disk when a silent installation has begun. It must refuse to choose.
func TestVMLateSecondDisk(t *testing.T) {
	lane.Long(t, 3, lane.VM)
	first := emptyDisk(t)
	before, err := os.Stat(first)
	must(t, err)
	m, plug := withLateDrive(t, fmt.Sprintf(usbSeed, "till-6", "install: {silent: true, erase: true}"), "file="+emptyDisk(t))
	m.o.Drive = slices.Concat(m.o.Drive, drive(first, "virtio-blk-pci"))
	power(t, m)
	expect(t, m, `Waiting \S+ for further disks|WILL BE ERASED`)
	plug()
	expect(t, m, `name the disk to install on|Cairn is installed`)
	if after, err := os.Stat(first); err != nil || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("the first of two disks was written (%v)", err)
	}
}
