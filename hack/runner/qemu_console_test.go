package runner

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
)

// TestVMSerialConsole has a printer on COM1. The console is on COM2 from the first boot on, and is then switched off.
func TestVMSerialConsole(t *testing.T) {
	lane.Long(t, 3, lane.VM)
	printer := filepath.Join(t.TempDir(), "com1")
	printed := func(want string) {
		t.Helper()
		if got, err := os.ReadFile(printer); err != nil || string(got) != want {
			t.Fatalf("the printer got %q, %v; want %q", got, err, want)
		}
	}
	m := newTestVM(t, builtImage(t), VMOptions{Printer: printer, Config: []byte("cairn: {" + idleAgent + ", password: secret, serial_console: ttyS1}")})
	seed, err := imagefile.ReadFile(m.Disk(), partition.System, "seed/config.yaml")
	must(t, err)
	must(t, imagefile.PrepareBoot(m.Disk(), seed))
	power(t, m)
	expect(t, m, "cairn: starting slot a", `Command line: .* console=tty0 console=ttyS1,115200`, "services started", "login-ttyS1")
	noPhaseFailed(t, m)
	printed("")

	set := func(value string) {
		t.Helper()
		command(t, m, "echo 'cairn: {serial_console: "+value+"}' > /var/lib/cairn/config.d/console.yaml && cairnctl reboot")
	}
	set("off")
	expect(t, m, "the serial console has changed")
	shows(t, m, "echo $(cat /sys/class/tty/console/active)", `^tty0\s*$`)
	printed("")

	set("ttyS3")
	showsStatus(t, m, "this machine has no port ttyS3")
	does(t, m, "printf receipt >/dev/ttyS0")
	printed("receipt")
}
