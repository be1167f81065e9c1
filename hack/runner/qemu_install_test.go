package runner

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/partition/mbr"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/sweep"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/problem"
)

// usbSeed is the seed of a USB drive, with a hostname and further keys below cairn. The installed machine runs no pods.
const usbSeed = "hostname: %s\nssh_authorized_keys: [ssh-ed25519 AAAA owner@laptop]\ncairn: {server_url: 'https://10.0.2.2:1', token: none, %s}\n"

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
	lane.Long(t, 8, lane.VM)
	target := emptyDisk(t)
	m := vmWith(t, VMOptions{}, fmt.Sprintf(usbSeed, "till-1", "install: {silent: true, power_off: true}"))
	stick, alone := drive(m.Disk(), "virtio-blk-pci,bootindex=1"), drive(target, "virtio-blk-pci,bootindex=1")
	first := newCutter(t, target)
	m.o.Drive = slices.Concat(stick, first.drive)
	power(t, m)
	expect(t, m, `ALL OF /dev/vdb  5.0 GB WILL BE ERASED`, `Cairn is installed on /dev/vdb`)
	t.Logf("installed %.0f s after power-on", time.Since(m.PowerOn()).Seconds())
	restart(t, m, alone)
	expect(t, m, `was grown to the end`, `node till-1, slot a \(confirmed\)`)
	showsStatus(t, m, `(?m)^ *join `) // a node, though its seed says install
	does(t, m, "echo mine > /var/kept; cairnctl poweroff")

	restart(t, m, stick, drive(target, "virtio-blk-pci"))
	expect(t, m, `installed on /dev/vdb already`)
	must(t, m.Kill())

	reseed(t, m, "config.yaml", fmt.Sprintf(usbSeed, "stick", ""))
	second := newCutter(t, target)
	restart(t, m, stick, second.drive)
	expect(t, m, `node stick`)
	fails(t, m, "cairnctl install /dev/vda --yes", `not a disk to install on`)
	const older = `sed 's/"version": "[^"]*"/"version": "0.0.1"/' /usr/lib/cairn/release.json >/run/older.json; mount --bind /run/older.json /usr/lib/cairn/release.json; `
	fails(t, m, older+"cairnctl install --yes", `nothing is changed: .* this system is the older 0.0.1`)
	does(t, m, "umount /usr/lib/cairn/release.json; cairnctl install --yes --then poweroff")
	restart(t, m, alone)
	expect(t, m, `node till-1, slot b \(confirmed\)`)
	answers(t, m, "cat /var/kept; cairnctl poweroff", `^mine\b`)

	t.Run("cuts on an empty disk", func(t *testing.T) { first.boot(t, 20, `installation incomplete|node till-1, slot a`) })
	t.Run("cuts over Cairn", func(t *testing.T) { second.boot(t, 8, `node till-1, slot [ab] \(confirmed\)`) })
}

// TestVMInstallRefuses lets a silent USB drive find a disk with somebody's files, and then gives it erase: true.
func TestVMInstallRefuses(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	target := emptyDisk(t)
	if out, err := exec.Command("mke2fs", "-q", "-t", "ext4", "-L", "photos", target, "64M").CombinedOutput(); err != nil {
		t.Fatalf("mke2fs: %v\n%s", err, out)
	}
	before, err := os.Stat(target)
	must(t, err)
	m := vmWith(t, VMOptions{}, fmt.Sprintf(usbSeed, "till-5", "install: {silent: true, device: /dev/vdb}"))
	m.o.Drive = slices.Concat(drive(m.Disk(), "virtio-blk-pci,bootindex=1"), drive(target, "virtio-blk-pci"))
	power(t, m)
	const refusal = `/dev/vdb +5.0 GB is not blank.* photos ext4.*erase: true`
	expect(t, m, refusal)
	showsProblem(t, m, problem.NotInstalled, refusal)
	must(t, m.Kill())
	if after, err := os.Stat(target); err != nil || !after.ModTime().Equal(before.ModTime()) {
		t.Fatalf("the refused disk was written: %v", err)
	}

	// The boot of an installer must leave a backup alone, and the new disk must get it.
	reseed(t, m, "config.yaml", fmt.Sprintf(usbSeed, "till-5", "install: {silent: true, erase: true, power_off: true}"))
	files := map[string][]byte{"backup.age": []byte("a backup"), "backup.key": []byte("its key")}
	must(t, imagefile.Seed(m.Disk(), files))
	restart(t, m, m.o.Drive)
	expect(t, m, `ALL OF /dev/vdb  5.0 GB WILL BE ERASED`, `Cairn is installed on /dev/vdb`)
	for name, want := range files {
		if got, err := imagefile.ReadFile(target, partition.System, "seed/"+name); err != nil || !slices.Equal(got, want) {
			t.Errorf("the new disk's %s = %q, %v; want %q", name, got, err, want)
		}
	}
}

// TestVMInstallAsks starts a USB drive without configuration by UEFI, and answers on its console. One of the two other disks has
// sectors of 4096 bytes.
func TestVMInstallAsks(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	input, answer := keyboard(t)
	m := vmWith(t, VMOptions{Firmware: vm.UEFI, Input: input}, "")
	other := filepath.Join(t.TempDir(), "other.img")
	must(t, disk.Copy(emptyDisk(t), other))
	large := drive(emptyDisk(t), "virtio-blk-pci,bootindex=2,logical_block_size=4096,physical_block_size=4096")
	m.o.Drive = slices.Concat([]string{"-device", "qemu-xhci"}, drive(m.Disk(), "usb-storage,bootindex=1"), drive(other, "virtio-blk-pci"), large)
	power(t, m)
	answer(m, `Which one\? `, "vdb")
	answer(m, `This USB drive has no configuration.*: `, served(t, func() string {
		return ownersKey.ReplaceAllLiteralString(fmt.Sprintf(usbSeed, "till-2", ""), m.publicKey())
	}))
	answer(m, `Type "vdb" to continue: `, "vdb")
	expect(t, m, `ALL OF /dev/vdb`, `Cairn is installed on /dev/vdb`)
	restart(t, m, large)
	expect(t, m, byEntry, `was grown to the end`, `node till-2, slot a \(confirmed\)`)
	shows(t, m, "cat /sys/block/vda/queue/logical_block_size", `^4096`)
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
	// QEMU merges requests up to IOV_MAX buffers. blklogwrites adds two, and the guest would get an I/O error.
	c.drive = append(args[:2], "-device", "virtio-blk-pci,drive=recorded,write-cache=on,request-merging=off")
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
			said, err := bootOnce(within(t, 3*time.Minute), state, regexp.MustCompile("("+pattern+")"), "-machine", "graphics=off")
			if err != nil {
				t.Fatalf("cut before write %d of %d: %v", i, len(rec.Entries), err)
			}
			count[said[0]]++
		}
		if e.Count > 0 {
			_, err := io.Copy(io.NewOffsetWriter(f, e.Sector*sweep.SectorSize), io.NewSectionReader(rec.Log, e.Data, e.End-e.Data))
			must(t, err)
		}
	}
	t.Logf("%d cuts in %d writes: %v", n, len(rec.Entries), count)
}

// TestVMISO starts the CD by either firmware. By BIOS it installs silently, and by UEFI it runs from memory.
func TestVMISO(t *testing.T) {
	lane.Long(t, 3, lane.VM)
	b, err := image.New(t.Context(), image.Options{Repo: "../.."})
	must(t, err)
	fromCD := func(t *testing.T, firmware vm.Firmware, keys string) (*VM, []string) {
		m, path := newTestVM(t, builtImage(t), VMOptions{Firmware: firmware}), filepath.Join(t.TempDir(), "cairn.iso")
		must(t, b.ISO(t.Context(), builtImage(t), ownersKey.ReplaceAllLiteral(fmt.Appendf(nil, usbSeed, "till-3", keys), []byte(m.publicKey())), path))
		return m, []string{"-drive", "if=none,id=cd,media=cdrom,file=" + path, "-device", "ide-cd,drive=cd,bootindex=1"}
	}
	t.Run("bios", func(t *testing.T) {
		m, cd := fromCD(t, vm.BIOS, "install: {silent: true}")
		target := emptyDisk(t)
		m.o.Drive = append(cd, drive(target, "virtio-blk-pci")...)
		power(t, m)
		expect(t, m, `Cairn is installed on /dev/vda`, `installed on /dev/vda already`)
		must(t, m.Kill())
		restart(t, m, drive(target, "virtio-blk-pci,bootindex=1"))
		showsStatus(t, m, `(?s)till-3.*a \(confirmed\)`)
	})
	t.Run("uefi", func(t *testing.T) {
		m, cd := fromCD(t, vm.UEFI, "kernel_args: [quiet]")
		m.o.Drive = cd
		power(t, m)
		expect(t, m, `kernel_args count only once`, `services started`)
		t.Logf("services started %.0f s after power-on", time.Since(m.PowerOn()).Seconds())
		showsStatus(t, m, `the system runs from memory`)
		noPhaseFailed(t, m)
	})
}

// k3osDisk returns a disk as k3OS's installer lays it out for a BIOS, with a cluster, a volume, a chart and a config file.
func k3osDisk(t *testing.T, key string) string {
	t.Helper()
	const k3s = "k3os/data/var/lib/rancher/k3s/"
	tree, path := t.TempDir(), emptyDisk(t)
	hello, err := os.ReadFile(builtImage(t).Hello)
	must(t, err)
	for name, text := range map[string]string{
		"k3os/system/config.yaml":                    "ssh_authorized_keys: [" + key + "]\nk3os: {labels: {shop: '7'}}",
		"k3os/data/var/lib/rancher/k3os/hostname":    "k3os-4711\n",
		"k3os/data/srv/notes":                        "moved\n",
		"k3os/data/home/rancher/notes":               "mine\n",
		k3s + "storage/pvc-1_shop_sales/monday":      "42 loaves\n",
		k3s + "server/manifests/coredns.yaml":        "k3s's own",
		k3s + "server/manifests/own.yaml":            "{apiVersion: v1, kind: ConfigMap, metadata: {name: own, namespace: shop}}",
		k3s + "server/static/own/Chart.yaml":         "{apiVersion: v2, name: own, version: 1.0.0}",
		k3s + "server/static/own/templates/map.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: from-chart, namespace: shop}}",
		k3s + "agent/images/hello.tar":               string(hello),
	} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(tree, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(tree, name), []byte(text), 0o644))
	}
	for _, argv := range [][]string{
		{"tar", "-C", filepath.Join(tree, k3s, "server"), "-xf", "../../pkg/store/k3s/testdata/db.tar.zst"},
		{"tar", "-C", filepath.Join(tree, k3s, "server/static"), "-czf", filepath.Join(tree, k3s, "server/static/own.tgz"), "own"},
		{"mke2fs", "-q", "-t", "ext4", "-L", "K3OS_STATE", "-d", tree, "-E", "offset=1048576", path, "4G"},
	} {
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", argv[0], err, out)
		}
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	table := mbr.Table{LogicalSectorSize: 512, Partitions: []*mbr.Partition{{Index: 1, Type: mbr.Linux, Start: 2048, Size: 4 << 21}}}
	storage, err := file.New(f, false).Writable()
	must(t, err)
	must(t, table.Write(storage, 5<<30))
	return path
}

// TestVMTakeover takes a disk of k3OS over. The power is cut when the disk has been erased.
func TestVMTakeover(t *testing.T) {
	lane.Long(t, 6, lane.VM)
	m := vmWith(t, VMOptions{MemoryMiB: 2048}, "cairn: {install: {silent: true, power_off: true}}")
	target := k3osDisk(t, m.publicKey())
	m.o.Drive = slices.Concat(drive(m.Disk(), "virtio-blk-pci,bootindex=1"), drive(target, "virtio-blk-pci"))
	power(t, m)
	expect(t, m, `holds k3OS`, `objects of k3s's cluster are kept`, `make the data partition`)
	must(t, m.Kill())
	restart(t, m, m.o.Drive)
	expect(t, m, `continue with the copy`, `wipe the copy`, `Cairn is installed on /dev/vdb`)
	wantSilentDisk(t, m.Disk(), "42 loaves")
	restart(t, m, drive(target, "virtio-blk-pci,bootindex=1"))
	shows(t, m, "kubectl get nodes -l shop=7", `k3os-4711 +Ready`)
	shows(t, m, "kubectl -n shop exec deploy/till -- /bin/busybox sh -c 'cat /sales/monday /home/notes; echo $PIN'", `^42 loaves\nmine\n4711$`)
	t.Log(shows(t, m, "kubectl -n shop get svc/till ep/printer cm/own; kubectl -n shop get ing,cronjob,pdb,hpa,breads",
		`(?s)10\.43\.7\.7 +10\.0\.2\.15.*192\.0\.2\.9:9100.*configmap/own.*ingress.*cronjob.*poddisruptionbudget.*horizontalpodautoscaler.*rye`))
	shows(t, m, "kubectl -n shop get cm/from-chart -o name", `^configmap/from-chart$`)
	// None of k3s's own pods runs. The shop's CronJob has one only if it has been due since the database was written.
	shows(t, m, "kubectl get pods -A -o name; cairnctl status", `^(pod/close-\S+\n)*pod/till-\S+\nHealthy`)
	shows(t, m, "cat /srv/notes", `^moved$`)
	does(t, m, "kubectl -n shop delete deploy/till pvc/sales --wait=false")
	shows(t, m, "kubectl get pv; ls /var/lib/cairn/storage", `^No resources found$`)
}
