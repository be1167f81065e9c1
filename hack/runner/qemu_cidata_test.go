package runner

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/freeport"
	"github.com/cairn-os/cairn/hack/lane"
)

// localDS returns the path of a seed that cloud-localds has made.
func localDS(t *testing.T, userData, networkConfig string, options ...string) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "user"), []byte(userData), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "network"), []byte(networkConfig), 0o600))
	cmd := exec.CommandContext(t.Context(), "cloud-localds", append(options, "--network-config=network", "seed.img", "user")...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("cloud-localds: %v\n%s", err, out)
	}
	return filepath.Join(dir, "seed.img")
}

// TestVMCIData starts an image without a seed from a CD of cloud-localds. QEMU forwards SSH to the fixed address only. Then the hypervisor
// gives it another seed, on FAT. At last that is gone, and a USB drive has a third.
func TestVMCIData(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	if _, err := exec.LookPath("cloud-localds"); err != nil {
		t.Skip("needs cloud-localds, of Debian's cloud-image-utils")
	}
	m := vmWith(t, VMOptions{}, "")
	const network = `version: 2
ethernets:
  lan:
    match: {macaddress: "52:54:00:00:00:28"}
    addresses: [10.0.3.28/24]
    routes: [{to: default, via: 10.0.3.2}]
`
	userData := func(zone string) string {
		return fmt.Sprintf(`#cloud-config
timezone: %s
packages: [htop]
users:
- {name: ana, groups: sudo, ssh_authorized_keys: [%q]}
write_files:
- {path: /etc/hosts, append: true, content: "10.0.3.9 printer\n"}
cairn: {server_url: 'https://10.0.3.2:1', token: none}
`, zone, strings.TrimSpace(m.publicKey()))
	}
	port, err := freeport.Reserve()
	must(t, err)
	m.shell.addr = fmt.Sprintf("127.0.0.1:%d", port.Port())
	machine := append(drive(m.Disk(), "virtio-blk-pci,bootindex=1"),
		"-netdev", "user,id=lan,restrict=on,net=10.0.3.0/24,hostfwd=tcp:"+m.shell.addr+"-10.0.3.28:22",
		"-device", "virtio-net-pci,netdev=lan,romfile=,addr=0x1e,mac=52:54:00:00:00:28")
	check := func(zone string) {
		t.Helper()
		expect(t, m, "services started")
		noPhaseFailed(t, m)
		command(t, m, "true") // SSH answers
		got := does(t, m, "set -- $SSH_CONNECTION; echo $(hostname) $3 $(grep -c printer /etc/hosts) $(cat /etc/timezone)")
		if want := "till-28 10.0.3.28 1 " + zone; got != want {
			t.Errorf("the name, the address, the appended lines and the time zone are %q; want %q", got, want)
		}
	}
	again := func(drives ...string) {
		t.Helper()
		does(t, m, "sync")
		must(t, m.Kill())
		restart(t, m, machine, drives)
	}

	cd := localDS(t, userData("Europe/Berlin"), network, "--hostname=till-28")
	m.o.Drive = slices.Concat(machine, []string{"-drive", "if=none,id=cd,media=cdrom,file=" + cd, "-device", "ide-cd,drive=cd"})
	power(t, m)
	check("Europe/Berlin")
	showsStatus(t, m, `cidata/user-data:3: packages`)

	fat := localDS(t, userData("Asia/Tokyo"), network, "--hostname=till-28", "--filesystem=vfat")
	again("-drive", "if=none,id=seed,format=raw,readonly=on,file="+fat, "-device", "virtio-blk-pci,drive=seed")
	check("Asia/Tokyo")

	stick := localDS(t, userData("America/Lima"), network, "--hostname=other")
	again("-device", "qemu-xhci", "-drive", "if=none,id=stick,format=raw,readonly=on,file="+stick, "-device", "usb-storage,drive=stick")
	expect(t, m, `cidata: /dev/sda is not read`)
	check("Asia/Tokyo")
}
