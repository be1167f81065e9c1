package runner

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/machine/netboot"
)

// byEntry is what OVMF says when it follows Cairn's boot entry.
const byEntry = `starting Boot\w{4} "Cairn" from HD\(1,GPT,`

// onlyPXEv4 spares OVMF the minutes that it would wait for a server by IPv6.
var onlyPXEv4 = []string{"-fw_cfg", "name=opt/org.tianocore/IPv6PXESupport,string=no"}

// TestVMBootEntry encrypts a PC whose firmware puts the network first at each start, so that iPXE starts the disk. Later the PC
// must start by its TPM without the network.
func TestVMBootEntry(t *testing.T) {
	lane.Long(t, 12, lane.VM)
	files := t.TempDir()
	ipxe, err := os.ReadFile(filepath.Join(debianFiles(t, "ipxe"), netboot.LoaderDir, "snponly.efi"))
	must(t, err)
	must(t, os.WriteFile(filepath.Join(files, "snponly.efi"), ipxe, 0o644))
	must(t, os.WriteFile(filepath.Join(files, netboot.ScriptFile), []byte(netboot.Script("")), 0o644))
	wire, _ := shopRouter(t, "--enable-tftp", "--tftp-root="+files, "--dhcp-userclass=set:ipxe,iPXE",
		"--dhcp-boot=tag:ipxe,"+netboot.ScriptFile, "--dhcp-boot=tag:!ipxe,snponly.efi")
	m := newEncrypted(t, VMOptions{Firmware: vm.UEFI, Wire: wire, Address: mustPrefix("10.89.0.32"), Netboot: true},
		"server_url: 'https://10.89.0.1:1', token: none, encryption: {tpm: true}")
	const byIPXE, restarts = `iPXE`, `restart from this disk`
	sees := func(patterns ...string) {
		t.Helper()
		for _, pattern := range patterns {
			line := m.sees(t, pattern)
			t.Logf("%.0f s: %s", time.Since(m.PowerOn()).Seconds(), line.Text)
		}
	}
	m.start(t)
	sees(byIPXE, `a boot entry for /dev/vda is added`, restarts, byEntry, `the data partition is encrypted`)
	sees(byIPXE, `the TPM refuses`, restarts, byEntry, byTPM, booted)

	t.Log("nobody answers on the network")
	m.o.Wire = vm.NewWire(nil)
	m.start(t, onlyPXEv4)
	sees(restarts, byEntry, byTPM, booted)

	t.Log("without the network")
	m.o.Netboot = false
	m.start(t)
	sees(byEntry, byTPM, booted)
	const named = `for f in /sys/firmware/efi/efivars/Boot0*; do tr -d '\0' <$f; echo; done | grep -c Cairn`
	answers(t, m, named, `^1$`)
	answers(t, m, "dmesg | grep -c 'boot entry for' || true", `^0$`)
}
