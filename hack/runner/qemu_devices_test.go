package runner

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/freeport"
	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/disk"
)

// TestVMMiniPC starts the installer on a PC without a serial port, whose NVMe drive may have several controllers. Then it restarts
// the PC, and stops it at the moment of the reset.
func TestVMMiniPC(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	m := newTestVM(t, builtImage(t), VMOptions{NoSerial: true, CPUs: 1, Config: []byte("cairn: {install: {device: ask}}")})
	monitor := filepath.Join(t.TempDir(), "monitor")
	m.o.Watchdog = false // only the chipset's
	m.o.Drive = slices.Concat(
		[]string{"-device", "VGA", "-device", "virtio-scsi-pci", "-global", "ICH9-LPC.noreboot=off"},
		[]string{"-device", "nvme-subsys,id=subsystem", "-device", "nvme,subsys=subsystem,serial=S1"},
		[]string{"-action", "reboot=shutdown,shutdown=pause", "-monitor", "unix:" + monitor + ",server=on,wait=off"},
		drive(m.Disk(), "scsi-hd,bootindex=1,wwn=0x5000c500a0000001"), drive(emptyDisk(t), "nvme-ns"))
	power(t, m)

	shows(t, m, "tr -s ' ' </dev/vcs1", `/dev/nvme0n1 5.0 GB QEMU NVMe Ctrl WILL BE ERASED: it is blank Type "nvme0n1" to continue:$`) // and no more
	status := showsStatus(t, m, `install-tty1`)
	lacks(t, status, `ttyS0|nvme-subsys`)
	lacks(t, does(t, m, "dmesg"), `install-ttyS0|hotplug: |phase .* failed`)
	answers(t, m, "cat /sys/block/nvme0c0n1/hidden", `^1$`)
	answers(t, m, "cd /dev/disk/by-id && echo $(for l in wwn-0x5000c500a0000001 scsi-35000c500a0000001-part2 nvme-QEMU_NVMe_Ctrl_S1; do realpath $l; done)",
		`^/dev/sda /dev/sda2 /dev/nvme0n1$`)

	does(t, m, "cairnctl reboot")
	must(t, poll(within(t, trialLimit), "the PC resets", func(context.Context) (bool, error) {
		state, err := askMonitor(monitor, "info status", `VM status: (\w+)`)
		return state == "paused", err
	}))
	const halted = 1 << 11 // in TCO1_CNT of Intel's ICH9
	text, err := askMonitor(monitor, "i/h 0x668", `= (0x[0-9a-f]+)`)
	must(t, err)
	if control, err := strconv.ParseUint(text, 0, 16); err != nil || control&halted != 0 {
		t.Errorf("at the reset the watchdog's control register is %s, %v; want it to run", text, err)
	}
}

// askMonitor gives QEMU's monitor a command, and returns the group of the pattern in its answer.
func askMonitor(socket, command, pattern string) (string, error) {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return "", err
	}
	if _, err := fmt.Fprintln(conn, command); err != nil {
		return "", err
	}
	answer := regexp.MustCompile(pattern)
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		if match := answer.FindStringSubmatch(lines.Text()); match != nil {
			return match[1], nil
		}
	}
	return "", fmt.Errorf("QEMU's monitor does not answer %q", command)
}

// TestVMEmergencyKeyboard presses Enter on the keyboard of a PC that cannot start, and that has a serial port too.
func TestVMEmergencyKeyboard(t *testing.T) {
	lane.Long(t, 1, lane.VM)
	m := newTestVM(t, builtImage(t), VMOptions{CPUs: 1})
	block, err := bootargs.EncodeArguments(bootargs.TriesKept, "cairn.emergency=wait")
	must(t, err)
	must(t, imagefile.Put(m.Disk(), partition.System, disk.Files{bootargs.ArgumentsFile: block}))
	must(t, imagefile.WriteAt(m.Disk(), partition.RootA, []byte("damage"), 1024))
	power(t, m)
	expect(t, m, "Press Enter")
	must(t, m.machine.Press(t.Context(), "ret"))
	expect(t, m, "Press Enter", "cairn: restarting")
}

// TestVMVolumesAndTrim has an encrypted machine on a thin disk. It logs in to an iSCSI target as the kubelet does, and trims.
func TestVMVolumesAndTrim(t *testing.T) {
	lane.Long(t, 4, lane.VM)
	const target = "iqn.2026-01.example:nas"
	portal := fmt.Sprint("10.0.2.2:", serveISCSI(t, target))
	m := newEncrypted(t, VMOptions{Firmware: vm.UEFI, CPUs: 1}, agentKeys+", modules: [iscsi_tcp], encryption: {tpm: true}")
	m.o.Drive = drive(m.Disk(), "virtio-blk-pci,bootindex=1,serial=thin")
	m.o.Drive[1] += ",discard=unmap"
	power(t, m.VM)
	expect(t, m.VM, byTPM, booted)
	answers(t, m, "realpath /dev/disk/by-id/virtio-thin", `^/dev/vda$`)

	t.Run("trim", func(t *testing.T) {
		allocated := func() int64 {
			var file syscall.Stat_t
			must(t, syscall.Stat(m.Disk(), &file))
			return file.Blocks * 512
		}
		answers(t, m, "findmnt -no SOURCE /var", `^/dev/(dm-|mapper/)`)
		does(t, m, "dd if=/dev/zero of=/var/large bs=1M count=32 conv=fsync && rm /var/large && sync")
		before := allocated()
		does(t, m, "fstrim /var")
		if freed := before - allocated(); freed < 24<<20 {
			t.Errorf("the disk has shrunk by %d bytes; want about 32 MiB", freed)
		}
	})
	t.Run("iSCSI", func(t *testing.T) {
		node := "iscsiadm -m node -p " + portal + " -T " + target
		link := "/dev/disk/by-path/ip-" + portal + "-iscsi-" + target + "-lun-1"
		showsStatus(t, m, `iscsid +(ready|running)`)
		does(t, m, node+" -o new && "+node+" --login")
		shows(t, m, "realpath "+link, `^/dev/sda$`)
		does(t, m, "mkfs.ext4 -F -m0 "+link+" && fsck -a "+link)
		answers(t, m, "blkid -p -s TYPE -s PTTYPE -o export "+link, `TYPE=ext4`)
		does(t, m, node+" --logout")
		shows(t, m, "ls /dev/disk/by-path | wc -l", `^0$`)
	})
}

// serveISCSI runs Debian's tgt with one volume, LUN 1, and returns its port on the loopback address.
func serveISCSI(t *testing.T, target string) uint16 {
	t.Helper()
	tree, err := thirdparty.DebianTree(t.Context(), "tgt", "libconfig-general-perl-", "sg3-utils-")
	must(t, err)
	address, err := freeport.Reserve()
	must(t, err)
	dir := t.TempDir()
	volume, socket := filepath.Join(dir, "volume"), "TGT_IPC_SOCKET="+filepath.Join(dir, "socket")
	must(t, os.WriteFile(volume, nil, 0o600))
	must(t, os.Truncate(volume, 16<<20))
	server := debian.Command(t.Context(), tree, "usr/sbin/tgtd", "--foreground", "--iscsi", fmt.Sprint("portal=127.0.0.1:", address.Port()))
	server.Env = append(server.Env, socket)
	must(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() }) // the test's end kills it
	for _, args := range [][]string{
		{"--mode=target", "--op=new", "--targetname=" + target},
		{"--mode=logicalunit", "--op=new", "--lun=1", "--backing-store=" + volume},
		{"--mode=target", "--op=bind", "--initiator-address=ALL"},
	} {
		must(t, poll(within(t, time.Minute), "tgtd takes its settings", func(ctx context.Context) (bool, error) {
			admin := debian.Command(ctx, tree, "usr/sbin/tgtadm", append(args, "--lld=iscsi", "--tid=1")...)
			admin.Env = append(admin.Env, socket)
			out, err := admin.CombinedOutput()
			return err == nil, unless(err == nil, "tgtadm: %v: %s", err, out)
		}))
	}
	return address.Port()
}
