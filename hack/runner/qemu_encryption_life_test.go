package runner

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/sweep"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/linux/luks"
)

const isReady = `node vm-1 Ready`

func upgradeKeys(r *releases) string {
	return fmt.Sprintf("encryption: {tpm: true}, upgrade: {source: %s}, health: {settle: 5s, deadline: 20m}", r.url)
}

// TestVMEncryptedUpgrades changes all that a boot measures, under Secure Boot. Nobody gives the machine a key.
func TestVMEncryptedUpgrades(t *testing.T) {
	lane.Release(t, 50, lane.VM)
	built := builtImage(t)
	r := newReleases(t, vary(t, built, variant.Variant{Version: "0.2.0", OtherGRUB: true}), vary(t, built, variant.Variant{Version: "0.3.0", Cmdline: "rdinit=/none"}))
	m := newEncrypted(t, VMOptions{Firmware: vm.SecureBoot}, upgradeKeys(r))
	m.start(t)
	m.encrypts(t, byTPM)
	m.sees(t, isReady)
	m.plantSale(t)

	t.Log("an upgrade whose sealing is lost")
	const state = "/var/lib/cairn/encryption/state.json"
	command(t, m.VM, "cp "+state+" /tmp/state && cairnctl upgrade --to 0.2.0 --no-reboot && cp /tmp/state "+state+" && cairnctl recovery-key && "+
		"echo '{\"type\":\"cairn\",\"keyslots\":[],\"tpm\":'$(sed 's/.*\"copies\"://; s/].*/]/' /tmp/state)'}' | cryptsetup token import --token-id 0 --token-replace /dev/vda6 && sync")
	m.start(t)
	m.sees(t, `slot b is on trial`, `the TPM refuses`, locked, `the old one comes back by itself`)
	m.seesAmidTroubles(t, byTPM)
	m.sees(t, `version 0.2.0 was rolled back`)

	t.Log("an upgrade with a new GRUB")
	command(t, m.VM, "cairnctl upgrade quarantine --clear 0.2.0 && cairnctl upgrade --to 0.2.0")
	m.sees(t, `slot b is on trial`, byTPM, `version 0.2.0 is confirmed`)
	shows(t, m, "ls /run/cairn/sys/EFI/SPARE; grep -c '"+variant.OtherGRUBSays+"' /run/cairn/sys/EFI/BOOT/grubx64.efi", `(?is)grubx64.efi.*\n1$`)

	t.Log("new kernel arguments")
	does(t, m, "cairnctl config apply - --reboot", "cairn: {kernel_args: [nosmt], serial_console: 'ttyS0,57600'}")
	m.sees(t, variant.OtherGRUBSays, byTPM, `the kernel arguments have changed`, byTPM, booted)
	shows(t, m, "cat /proc/cmdline", `console=ttyS0,57600 cairn.sealed nosmt$`)

	t.Log("a kernel that panics")
	command(t, m.VM, "cairnctl upgrade --to 0.3.0")
	m.sees(t, `slot a is on trial`, `Kernel panic`, `slot a has no tries left`, byTPM, `version 0.3.0 was rolled back`)

	t.Log("a new firmware and a new dbx")
	before := does(t, m, "sync; cat /sys/class/tpm/tpm0/pcr-sha256/[07]")
	must(t, m.Kill())
	must(t, m.UpdateFirmware(t.Context()))
	must(t, m.UpdateDBX())
	m.start(t)
	m.sees(t, byTPM, isReady)
	m.hasSale(t)
	shows(t, m, "cat /sys/class/tpm/tpm0/pcr-sha256/[07] | grep -cvF '"+before+"'", `^2$`)
}

// seesAmidTroubles is sees for a machine that is expected to fail on the way.
func (m *watched) seesAmidTroubles(t *testing.T, pattern string) {
	t.Helper()
	_, m.next = m.says(t, pattern, m.next, bootLimit)
}

// TestVMEncryptionCuts cuts the power at 13 moments of the first encryption.
func TestVMEncryptionCuts(t *testing.T) {
	lane.Long(t, 26, lane.VM)
	m := newEncrypted(t, VMOptions{Firmware: vm.UEFI}, "token: "+plantedToken+", encryption: {tpm: true}")
	c := m.startRecorded(t)
	m.encrypts(t, byTPM)
	c.eachCut(t, m, 13, func(t *testing.T) {
		m.sees(t, byTPM, isReady)
		shows(t, m, "ls /run/cairn/sys/seed; cairnctl token show config", "^[^\n]*"+plantedToken+"$")
		must(t, m.Kill())
		wantSilentDisk(t, m.Disk(), plantedToken)
	})
}

// TestVMSealingCuts cuts the power at 7 moments of an upgrade's sealing.
func TestVMSealingCuts(t *testing.T) {
	lane.Long(t, 14, lane.VM)
	r := newReleases(t, vary(t, builtImage(t), variant.Variant{Version: nextVersion, OtherGRUB: true}))
	m := newEncrypted(t, VMOptions{Firmware: vm.UEFI}, upgradeKeys(r))
	m.start(t)
	m.encrypts(t, byTPM)
	m.sees(t, isReady)
	m.plantSale(t)
	must(t, m.Kill())
	c := m.startRecorded(t)
	command(t, m.VM, "cairnctl upgrade --no-reboot")
	c.eachCut(t, m, 7, func(t *testing.T) {
		m.sees(t, byTPM, isReady)
		m.hasSale(t)
	})
}

// startRecorded switches the machine on, and records what it writes.
func (m *watched) startRecorded(t *testing.T) cutter {
	c := newCutter(t, m.Disk())
	c.drive[len(c.drive)-1] += ",bootindex=1"
	m.o.Drive, m.next = c.drive, 0
	power(t, m.VM)
	return c
}

// eachCut starts m from what n power cuts would have left of the recorded writes. The cuts tear writes to CAIRN_SYS and to the
// LUKS2 header, and the first and the last write between two such ones.
func (c cutter) eachCut(t *testing.T, m *watched, n int, check func(*testing.T)) {
	must(t, m.machine.Quit(t.Context()))
	rec, done, err := sweep.Open(c.base, c.log)
	must(t, err)
	defer done()
	system, _ := partition.Find(partition.Table(true), partition.System)
	data, _ := partition.Find(partition.Table(true), partition.Data)
	t.Run("no file has a free cluster", func(t *testing.T) { c.wantNoFreeClusterInUse(t, rec, system.Start, system.Size) })
	var moments []int
	for i, e := range rec.Entries {
		at := e.Sector * sweep.SectorSize
		inSystem := at > system.Start && at < system.Start+system.Size // its first sector only says whether it is mounted
		inHeader := at >= data.Start && at < data.Start+luks.HeaderSize
		if e.Count > 0 && (inSystem || inHeader) {
			if last := len(moments) - 1; last >= 0 && i-moments[last] > 50 {
				moments = append(moments, (moments[last]+i)/2) // of a long time without such writes
			}
			moments = append(moments, i)
		}
	}
	if len(moments) < n {
		t.Fatalf("only %d moments in %d writes", len(moments), len(rec.Entries))
	}
	for k := range n {
		cut := moments[k*(len(moments)-1)/(n-1)]
		t.Run(fmt.Sprintf("write %d of %d, at byte %d", cut, len(rec.Entries), rec.Entries[cut].Sector*sweep.SectorSize), func(t *testing.T) {
			must(t, disk.Copy(c.base, m.Disk()))
			f, err := os.OpenFile(m.Disk(), os.O_RDWR, 0)
			must(t, err)
			defer f.Close()
			for i, e := range rec.Entries[:cut+1] {
				if e.Data == 0 {
					continue // a flush or a discard
				}
				size := e.End - e.Data
				if i == cut {
					size = size / 2 / sweep.SectorSize * sweep.SectorSize
				}
				_, err := io.Copy(io.NewOffsetWriter(f, e.Sector*sweep.SectorSize), io.NewSectionReader(rec.Log, e.Data, size))
				must(t, err)
			}
			m.start(t)
			check(t)
		})
	}
}

// wantNoFreeClusterInUse checks the FAT at start with each recorded write to it as the only one since the last flush: a disk may
// store them in any order. Linux makes the file system read-only when it removes a file or folder whose cluster is free. The cuts
// that are booted hit such a moment only by chance.
func (c cutter) wantNoFreeClusterInUse(t *testing.T, rec *sweep.Recording, start, size int64) {
	base, err := os.Open(c.base)
	must(t, err)
	defer base.Close()
	fat, err := os.Create(filepath.Join(t.TempDir(), "fat.img"))
	must(t, err)
	defer fat.Close()
	_, err = io.Copy(fat, io.NewSectionReader(base, start, size))
	must(t, err)
	store := func(e sweep.Entry) {
		_, err := io.Copy(io.NewOffsetWriter(fat, e.Sector*sweep.SectorSize-start), io.NewSectionReader(rec.Log, e.Data, e.End-e.Data))
		must(t, err)
	}
	var cached []sweep.Entry
	for i, e := range rec.Entries {
		if e.Flags&sweep.Flush != 0 {
			for _, write := range cached {
				store(write)
			}
			cached = nil
		}
		at := e.Sector*sweep.SectorSize - start
		if e.Data == 0 || at < 0 || at >= size {
			continue
		}
		cached = append(cached, e)
		flushed := make([]byte, e.End-e.Data)
		_, err := fat.ReadAt(flushed, at)
		must(t, err)
		store(e)
		out, err := exec.Command("fsck.fat", "-n", fat.Name()).CombinedOutput() // it also fails for what is harmless, such as lost clusters
		if !strings.Contains(string(out), " files, ") {
			t.Fatalf("after write %d, fsck.fat did not finish: %v\n%s", i, err, out)
		}
		if strings.Contains(string(out), "Contains a free cluster") {
			t.Errorf("after write %d:\n%s", i, out)
		}
		_, err = fat.WriteAt(flushed, at)
		must(t, err)
	}
}

// TestVMEncryptedInstall installs an encrypted machine silently, with container images. Then it installs again, and keeps the data.
func TestVMEncryptedInstall(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	target := emptyDisk(t)
	m := &watched{VM: vmWith(t, VMOptions{Firmware: vm.UEFI, TPM: true}, fmt.Sprintf(usbSeed, "till-1", "encryption: {tpm: true}, install: {silent: true, power_off: true}"))}
	parked, err := exec.Command("sh", "-c", `cd "$0" && mkdir images && echo parked > images/note && tar -c images`, t.TempDir()).Output()
	must(t, err)
	must(t, imagefile.WriteAt(m.Disk(), partition.RootB, parked, 0))
	withStick, alone := slices.Concat(drive(m.Disk(), "virtio-blk-pci,bootindex=1"), drive(target, "virtio-blk-pci")), drive(target, "virtio-blk-pci,bootindex=1")
	next := func(drives []string) { restart(t, m.VM, drives); m.next = 0 }
	m.o.Drive = withStick
	power(t, m.VM)
	m.sees(t, `Cairn is installed on /dev/vdb`)
	next(alone)
	m.encrypts(t, byTPM)
	m.plantSale(t)
	shows(t, m, "cat /var/lib/cairn/images/note", `^parked$`)
	key := does(t, m, "cairnctl recovery-key; cairnctl poweroff")

	<-m.Done()
	reseed(t, m.VM, "config.yaml", fmt.Sprintf(usbSeed, "stick", ""))
	next(withStick)
	showsStatus(t, m, "stick")
	fails(t, m, "cairnctl install --yes", `nothing is changed: /dev/vdb: its data is encrypted, and keeping it needs the recovery key`)
	fails(t, m, "echo 00000-00000-00000-00000-00000-00000-00000-00000 | cairnctl install --yes --recovery-key-file -", `nothing is changed: .*not that of this disk`)
	does(t, m, "sed 's/stick/planted-name/; s/token: none/&, encryption: {tpm: true}/' /run/cairn/sys/seed/config.yaml > /tmp/new.yaml")
	if out, err := m.Run(within(t, bootLimit), "echo "+key+" | cairnctl install --yes --recovery-key-file - --config /tmp/new.yaml --then poweroff 2>&1"); err != nil {
		t.Fatal(out, err)
	}
	next(alone)
	m.sees(t, byTPM, `node planted-name, slot b \(confirmed\)`)
	m.hasSale(t)
	must(t, m.Kill())
	wantSilentDisk(t, target, plantedSale, "planted-name")
}

// TestVMEncryptedRestore restores the backup of an encrypted server on new hardware, from the seed.
func TestVMEncryptedRestore(t *testing.T) {
	lane.Long(t, 7, lane.VM)
	pace := newPace(t, busyPace)
	old := newEncrypted(t, VMOptions{Firmware: vm.UEFI, Pace: pace}, "encryption: {tpm: true}")
	old.start(t)
	old.sees(t, byTPM, isReady)
	does(t, old, createSecret)
	data, err := old.Run(within(t, bootLimit), "cairnctl backup --output-file - 2>/dev/null")
	must(t, err)
	must(t, old.Kill())
	key, err := os.ReadFile(keyFile(old.o))
	must(t, err)
	backup := disk.Files{"backup.age": []byte(data), "backup.key": key}

	inClear := newEncrypted(t, VMOptions{}, "")
	must(t, imagefile.Seed(inClear.Disk(), backup))
	inClear.start(t)
	inClear.seesAmidTroubles(t, `would keep the data in clear`)
	must(t, inClear.Kill())

	m := newEncrypted(t, VMOptions{Firmware: vm.UEFI, Pace: pace}, "encryption: {tpm: true}")
	must(t, imagefile.Seed(m.Disk(), backup))
	m.start(t)
	m.sees(t, byTPM, `RESTORE: reading seed/backup.age`, byTPM, `RESTORE: this machine takes`, isReady)
	shows(t, m, readSecret, `^4711$`)
	must(t, m.Kill())
	wantSilentDisk(t, m.Disk(), string(key[200:260]), data[200:260])
}

// TestVMEncryptedNetboot approves a blank PC with encryption. The PC prefers the network at each start.
func TestVMEncryptedNetboot(t *testing.T) {
	lane.Long(t, 12, lane.VM)
	wire, _ := shopRouter(t)
	server := netbootServer(t, wire, "enabled: true")
	does(t, server, "cairnctl machines approve --serial PF31 --hostname till-31 --config -", "cairn: {encryption: {tpm: true}}")
	m := &watched{VM: newBlankMachine(t, wire, server.o.Pace, vm.UEFI, 31, true, nil)}
	m.o.TPM = true
	power(t, m.VM)
	m.sees(t, `This machine is approved`, `the data partition is encrypted`, `restart from this disk`, byTPM, `node till-31 Ready`)
	shows(t, server, "cairnctl --node till-31 version", `^\d`)
	answers(t, server, "cairnctl --node till-31 recovery-key", `^\d{5}(-\d{5}){7}$`)
	shows(t, server, "cairnctl --node till-31 status -o json", `"unlocked_by": "tpm",\s+"tpm": true\s+}`)

	t.Log("after a power cut the PC is up before its server")
	must(t, server.Kill())
	must(t, m.Kill())
	m.o.Drive, m.next = slices.Concat(m.o.Drive, onlyPXEv4), 0
	power(t, m.VM)
	m.sees(t, `restart from this disk`, byTPM, booted)
}
