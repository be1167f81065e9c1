package runner

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/kernel"
	"github.com/cairn-os/cairn/pkg/build/progress"
)

// TestVMBootDisks boots from each kind of disk by each firmware. The drivers are modules of the initramfs.
func TestVMBootDisks(t *testing.T) {
	lane.Long(t, 6, lane.VM)
	built := builtImage(t)
	const boots = "drive=disk,bootindex=1"
	for _, tt := range []struct{ name, devices, driver string }{
		{"virtio", "virtio-blk-pci," + boots, "virtio_blk"},
		{"virtio-scsi", "virtio-scsi-pci scsi-hd," + boots, "virtio_scsi"},
		{"AHCI", "ide-hd,bus=ide.0," + boots, "ahci"},
		{"NVMe", "nvme,serial=1," + boots, "nvme"},
		{"USB", "qemu-xhci usb-storage," + boots, "usb_storage"},
		{"SD", "sdhci-pci,sd-spec-version=3 sd-card,drive=disk", "sdhci_pci"},
	} {
		for _, firmware := range vm.Firmwares(built.Target) {
			t.Run(tt.name+"/"+string(firmware), func(t *testing.T) {
				if tt.name == "SD" && firmware == vm.UEFI {
					t.Skip("OVMF has no driver for SD cards; TestBoardRaspberryPi starts one by U-Boot's UEFI")
				}
				// The size of an SD card is a power of two.
				m := newTestVM(t, built, VMOptions{Firmware: firmware, DiskSize: 4 << 30, Config: []byte("cairn: {" + idleAgent + "}")})
				m.o.Drive = []string{"-drive", "if=none,id=disk,format=raw,file=" + m.Disk()}
				for device := range strings.FieldsSeq(tt.devices) {
					m.o.Drive = append(m.o.Drive, "-device", device)
				}
				power(t, m)
				expect(t, m, `was grown to the end`, `slot a \(confirmed\)`)
				shows(t, m, "cat /sys/module/"+tt.driver+"/initstate", "^live$")
				if tt.name == "NVMe" {
					showsStatus(t, m, "(?m)^Wear +nvme0n1 has used 0% of its rated life$")
					return
				}
				lacks(t, showsStatus(t, m, ""), "(?m)^Wear")
			})
		}
	}
}

// TestVMKernel looks at what init makes of Debian's kernel, and at what other people's software needs of it.
func TestVMKernel(t *testing.T) {
	lane.Long(t, 2, lane.VM)
	m := newTestVM(t, builtImage(t), VMOptions{Config: []byte("cairn: {" + idleAgent + "}")})
	power(t, m)
	command(t, m, "true")
	for line, want := range map[string]string{
		"head -c 2 /sys/kernel/btf/vmlinux | xxd -p":                                              "^9feb$",
		"grep DEBUG_INFO_BTF= /boot/config-$(uname -r)":                                           "=y$",
		"cat /sys/kernel/mm/transparent_hugepage/enabled":                                         `\[madvise\]`,
		"cat /sys/kernel/security/lsm":                                                            "^lockdown,capability,landlock,yama,apparmor,bpf",
		"sysctl -n kernel.io_uring_disabled kernel.hardlockup_panic":                              "^2\n1$",
		"cat /sys/module/pstore/parameters/backend":                                               "^ramoops$",
		"cat /proc/sys/kernel/tainted":                                                            "^0$",
		"cat /sys/class/watchdog/*/identity":                                                      "^i6300ESB timer\niTCO_wdt$",
		"true < /dev/net/tun; cat /sys/module/tun/initstate":                                      "^live$", // opening it loads the module
		"ip link add v type wireguard && echo made":                                               "^made$",
		"lsblk -no NAME /dev/vda6; findmnt -no FSTYPE /var":                                       "^vda6\next4$",
		"for m in dccp sctp rds tipc n_hdlc algif_aead hfs; do ! modprobe -q $m || echo $m; done": "^$",
	} {
		answers(t, m, line, want)
	}
	for who, modules := range map[string]string{
		"Longhorn":  "iscsi_tcp dm_crypt nfs nfsv4 xfs nvme_tcp vfio_pci uio_pci_generic ublk_drv",
		"Rook":      "rbd nbd ceph",
		"Cilium":    "cls_bpf sch_ingress sch_fq algif_hash vxlan geneve xt_TPROXY xt_CT xt_mark xt_socket xt_comment xt_set ip_set_hash_ip xfrm_user esp4 esp6 ipcomp ipcomp6",
		"Calico":    "ipip ipt_rpfilter ip6t_rpfilter ipt_REJECT xt_addrtype xt_bpf xt_conntrack xt_ipvs xt_multiport xt_sctp xt_u32 ip_set_hash_net",
		"Tailscale": "tun iptable_filter iptable_nat iptable_mangle ip6table_filter ip6table_nat xt_MASQUERADE",
	} {
		t.Run(who, func(t *testing.T) { answers(t, m, "modprobe -a "+modules, "^$") })
	}
	// As Longhorn makes an encrypted volume.
	got := does(t, m, `cd /tmp && truncate -s 20M disk && printf secret > key && loop=$(losetup -f --show disk) &&
		cryptsetup -q luksFormat --pbkdf pbkdf2 --pbkdf-force-iterations 1000 $loop key && cryptsetup luksOpen $loop volume -d key &&
		echo sold > /dev/mapper/volume && cryptsetup close volume && ! grep -q sold disk &&
		cryptsetup luksOpen $loop volume -d key && head -c 4 /dev/mapper/volume`)
	if got != "sold" {
		t.Errorf("the encrypted volume holds %q; want sold", got)
	}
}

// TestVMCrashLog crashes the kernel. Its log must survive each firmware, which uses the same memory while the machine restarts.
func TestVMCrashLog(t *testing.T) {
	lane.Long(t, 3, lane.VM)
	testCrashLog(t)
}

// TestBoardCrashLog leaves out armv7, for which Debian's kernel keeps no log of a crash.
func TestBoardCrashLog(t *testing.T) {
	lane.Release(t, 6, lane.ARM64)
	testCrashLog(t)
}

func testCrashLog(t *testing.T) {
	built := builtImage(t)
	for _, firmware := range vm.Firmwares(built.Target) {
		t.Run(string(firmware), func(t *testing.T) {
			m := newTestVM(t, built, VMOptions{Firmware: firmware, NoKASLR: true, Config: []byte("cairn: {" + idleAgent + "}")})
			power(t, m)
			command(t, m, "true")
			from := m.Console().Len()
			does(t, m, "sync; (sleep 5; echo c > /proc/sysrq-trigger) < /dev/null > /dev/null 2>&1 &")
			m.says(t, `the kernel crashed earlier, see .*: sysrq triggered crash`, from, bootLimit)
		})
	}
}

// TestVMSmallKernel boots a server with --kernel small, and upgrades it to Debian's kernel.
func TestVMSmallKernel(t *testing.T) {
	lane.Release(t, 40, lane.VM)
	built := builtImage(t)
	ctx := progress.NewContext(t.Context(), progress.New(t.Output()))
	b, err := image.New(ctx, image.Options{Repo: "../..", Out: t.TempDir(), Target: built.Target, Kernel: kernel.Small})
	must(t, err)
	small, err := b.Image(ctx, false)
	must(t, err)
	r := newReleases(t, small, vary(t, built, variant.Variant{Version: nextVersion}))
	m := startUpgradingServer(t, small, r, vm.Firmwares(built.Target)[0])
	shows(t, m, "uname -r", "-cairn$")
	upgradeTo(t, m, nextVersion)
	t.Logf("the upgrade took %.1f MB", float64(r.sent.Load())/1e6)
	check(within(t, bootLimit), t, m, built, m.o.Dir)
	shows(t, m, "uname -r", `\+deb`)
}
