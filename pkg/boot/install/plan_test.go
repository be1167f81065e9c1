package install

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/partition/gpt"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
)

const diskSize = 5000 * mib

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newSystem(t *testing.T) *System {
	return &System{disk: "sdz", table: partition.Table(true), takeovers: t.TempDir()}
}

// rig is a disk in a sparse file, with what the kernel would say of it, and the system that looks at it.
type rig struct {
	*testing.T
	system  *System
	file    *os.File
	volumes []volume
}

var sda = Disk{Name: "sda", Size: diskSize}

func newRig(t *testing.T) *rig {
	f, err := os.Create(filepath.Join(t.TempDir(), "disk"))
	must(t, err)
	t.Cleanup(func() { f.Close() })
	must(t, f.Truncate(diskSize))
	return &rig{T: t, system: newSystem(t), file: f}
}

// A step changes a rig.
type step func(*rig)

func bytesAt(at int64, data string) step {
	return func(r *rig) {
		_, err := r.file.WriteAt([]byte(data), at)
		must(r.T, err)
	}
}

// known adds a partition that the kernel knows.
func known(size int64, label, kind string) step {
	return func(r *rig) {
		n := len(r.volumes) + 1
		r.volumes = append(r.volumes, volume{blockdev.Device{Name: "sda" + string(rune('0'+n)), Number: n, Size: size}, label, kind})
	}
}

func table(parts ...partition.Partition) step {
	return func(r *rig) {
		t := &gpt.Table{LogicalSectorSize: 512, PhysicalSectorSize: 512, ProtectiveMBR: true}
		for _, p := range parts {
			t.Partitions = append(t.Partitions, &gpt.Partition{
				Index: p.Number, Name: p.Name, Type: gpt.Type(p.Type), Start: uint64(p.Start / 512), End: uint64((p.Start+p.Size)/512 - 1), Size: uint64(p.Size),
			})
		}
		storage, err := file.New(r.file, false).Writable()
		must(r.T, err)
		must(r.T, t.Write(storage, diskSize))
	}
}

func startOf(name string) int64 {
	p, _ := partition.Find(partition.Table(true), name)
	return p.Start
}

// formatted makes a file system on the whole disk, and asks blkid about it.
func formatted(label string) step {
	return func(r *rig) {
		if out, err := exec.Command("/usr/sbin/mke2fs", "-q", "-F", "-t", "ext2", "-L", label, r.file.Name(), "1M").CombinedOutput(); err != nil {
			r.Skipf("mke2fs: %v: %s", err, out)
		}
		r.volumes = append(r.volumes, identify(blockdev.Device{Name: "sda", Size: diskSize}, r.file.Name()))
	}
}

func copyOnDrive(d Disk) step {
	return func(r *rig) { must(r.T, os.Mkdir(r.system.copyOf(d), 0o700)) }
}

// TestPlan has what a silent installation does with each kind of disk.
func TestPlan(t *testing.T) {
	var (
		mbr         = bytesAt(mbrEntries, "\x80\x00\x00\x00\x83\x00\x00\x00\x00\x08")
		foreignGPT  = table(partition.Partition{Number: 1, Name: "Windows", Type: partition.TypeLinux, Start: mib, Size: 4000 * mib})
		windows     = known(4000*mib, "System", "ntfs")
		cairn       = table(partition.Table(true)...)
		system      = bytesAt(startOf(partition.BootA), "a boot partition")
		k3os        = known(4000*mib, "K3OS_STATE", "ext4")
		interrupted = bytesAt(0, string(incomplete()))
		wipedHead   = bytesAt(0, string(make([]byte, mib)))
		ones        = string(bytes.Repeat([]byte{0xff}, 4*mib))
	)
	const unknown = "it holds unknown data; to erase all of it, set cairn.install.erase: true"
	for _, c := range []struct {
		name    string
		steps   []step
		want    Action
		refusal string
	}{
		{name: "zeros", want: Erase},
		{name: "erased flash", steps: []step{bytesAt(0, ones), bytesAt(diskSize-4*mib, ones)}, want: Erase},
		{name: "GPT", steps: []step{foreignGPT, windows}, refusal: "it holds sda1 4.2 GB System ntfs"},
		{name: "MBR", steps: []step{mbr, known(4000*mib, "", "")}, refusal: "it holds sda1 4.2 GB"},
		{name: "empty partition table", steps: []step{table()}, refusal: unknown},
		{name: "only the backup of a GPT", steps: []step{foreignGPT, wipedHead}, refusal: unknown},
		{name: "a partition whose table was wiped", steps: []step{bytesAt(mib+3, "NTFS")}, refusal: unknown},
		{name: "file system without a table", steps: []step{formatted("photos")}, refusal: "it holds sda 5.2 GB photos ext2"},
		{name: "data of a diskless machine", steps: []step{formatted(partition.LiveData)}, refusal: partition.LiveData},
		{name: "LUKS", steps: []step{bytesAt(0, "LUKS\xba\xbe")}, refusal: unknown},
		{name: "LVM", steps: []step{bytesAt(512, "LABELONE")}, refusal: unknown},
		{name: "RAID 1.2", steps: []step{bytesAt(4096, "\xfc\x4e\x2b\xa9")}, refusal: unknown},
		{name: "RAID 1.0, at the end", steps: []step{bytesAt(diskSize-8192, "\xfc\x4e\x2b\xa9")}, refusal: unknown},
		{name: "unreadable", steps: []step{func(r *rig) { must(r.T, os.Remove(r.file.Name())) }}, refusal: unknown},

		{name: "interrupted", steps: []step{interrupted, bytesAt(2*mib, "GRUB"), bytesAt(startOf(partition.Data)+1024+0x78, partition.Data)}, want: Erase},
		{name: "interrupted, and the kernel knows the old partitions", steps: []step{windows, interrupted}, want: Erase},
		{name: "interrupted in its GPT", steps: []step{interrupted, bytesAt(mbrEntries+4, "\xee")}, want: Erase},
		{name: "interrupted after its GPT", steps: []step{interrupted, cairn}, want: Keep},
		{name: "interrupted, then given an MBR", steps: []step{interrupted, mbr, windows}, refusal: "ntfs"},
		{name: "interrupted, then given a GPT", steps: []step{interrupted, foreignGPT, windows}, refusal: "ntfs"},
		{name: "interrupted, then put into a RAID", steps: []step{interrupted, bytesAt(4096, "\xfc\x4e\x2b\xa9")}, refusal: unknown},

		{name: "Cairn", steps: []step{cairn, system}, want: Keep},
		{name: "Cairn beside Windows", want: Keep, steps: []step{system, windows,
			table(append(partition.Table(true), partition.Partition{Number: 8, Name: "Windows", Type: partition.TypeLinux, Start: 4000 * mib, Size: 500 * mib})...)}},
		{name: "Cairn's data without a table", steps: []step{bytesAt(startOf(partition.Data)+1024+0x78, partition.Data)}, want: Keep},

		{name: "k3OS", steps: []step{mbr, k3os}, want: TakeOver},
		{name: "k3OS for UEFI", steps: []step{foreignGPT, known(100*mib, "K3OS_GRUB", "vfat"), k3os}, want: TakeOver},
		{name: "k3OS with boot partitions", steps: []step{mbr, known(mib, "", ""), known(60*mib, "boot", "vfat"), k3os}, want: TakeOver},
		{name: "k3OS beside data", steps: []step{mbr, k3os, known(500*mib, "data", "xfs")}, refusal: "would erase /dev/sda2"},
		{name: "k3OS beside a small partition", steps: []step{mbr, k3os, known(32*mib, "keys", "ext4")}, refusal: "would erase /dev/sda2"},
		{name: "k3OS twice", steps: []step{mbr, k3os, k3os}, refusal: "would erase /dev/sda2"},
		{name: "a label like k3OS's", steps: []step{mbr, known(4000*mib, "K3OS_STATE_OLD", "ext4")}, refusal: "is not blank"},
		{name: "k3OS from a CD", steps: []step{mbr, k3os, func(r *rig) { r.system.disk = "loop0" }}, refusal: "runs from memory"},
		{name: "k3OS, and a backup in the seed", steps: []step{mbr, k3os, func(r *rig) { r.system.backup = true }}, refusal: "has a backup"},

		{name: "takeover cut after erasing", steps: []step{copyOnDrive(sda), k3os, interrupted}, want: TakeOver},
		{name: "takeover cut in its first write", steps: []step{copyOnDrive(sda), foreignGPT, interrupted}, want: TakeOver},
		{name: "takeover cut after the GPT", steps: []step{copyOnDrive(sda), cairn}, want: TakeOver},
		{name: "takeover cut at its end", steps: []step{copyOnDrive(sda), cairn, system}, want: Keep},
		{name: "takeover cut, then given Windows", steps: []step{copyOnDrive(sda), foreignGPT, windows}, refusal: "ntfs"},
		{name: "takeover cut, and the disk has another name", steps: []step{copyOnDrive(Disk{Name: "sdy"}), interrupted}, refusal: "only copy"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			for _, step := range c.steps {
				step(r)
			}
			d := r.system.inspect(sda, r.file.Name(), r.volumes)
			got, err := r.system.Plan(d, Options{Unattended: true})
			if wantRefusal(t, err, c.refusal); err == nil && got != c.want {
				t.Errorf("Plan() = %q; want %q", got, c.want)
			}
			if got, err := r.system.Plan(d, Options{Unattended: true, Erase: true}); got != Erase || err != nil {
				t.Errorf("with Erase: Plan() = %q, %v; want %q", got, err, Erase)
			}
			// A cluster takes a disk without a summary for blank.
			if c.refusal != "only copy" && (d.Summary() == "") != (c.want == Erase) {
				t.Errorf("Summary() = %q", d.Summary())
			}
			if strings.HasPrefix(c.name, "takeover cut") && got == TakeOver && d.k3osState != "" {
				t.Errorf("it would copy %s again, which is erased", d.k3osState)
			}
		})
	}
}

// wantRefusal checks that err has the text, or is nil if that is "".
func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	switch {
	case text == "" && err != nil:
		t.Errorf("refused: %v", err)
	case text != "" && (err == nil || !strings.Contains(err.Error(), text)):
		t.Errorf("error = %v; want one with %q", err, text)
	}
}

func TestPersonMayEraseAnyDisk(t *testing.T) {
	if got, err := newSystem(t).Plan(Disk{Name: "sda", Holds: Other}, Options{}); got != Erase || err != nil {
		t.Errorf("Plan() = %q, %v; want %q", got, err, Erase)
	}
}

func TestIsTarget(t *testing.T) {
	for device, want := range map[blockdev.Device]bool{
		{Name: "sda", Size: diskSize}:             true,
		{Name: "mmcblk0", Size: diskSize}:         true,
		{Name: "sdz", Size: diskSize}:             false, // the system's own
		{Name: "sda1", Number: 1, Size: diskSize}: false,

		{Name: "sdb"}:                                  false, // a card reader without a card
		{Name: "sr0", Size: diskSize}:                  false,
		{Name: "mmcblk0boot0", Size: mib}:              false,
		{Name: "zram0", Size: diskSize, Virtual: true}: false,
	} {
		if got := newSystem(t).isTarget(device); got != want {
			t.Errorf("isTarget(%s) = %v; want %v", device.Name, got, want)
		}
	}
}

func TestPlanWithEncryption(t *testing.T) {
	tpm, clear := []byte("cairn: {encryption: {tpm: true}}"), []byte("hostname: till")
	inClear, encrypted := Disk{Holds: Cairn, starts: true}, Disk{Holds: Cairn, starts: true, Encrypted: true}
	for _, c := range []struct {
		name         string
		disk         Disk
		seed, config []byte
		erase        bool
		want         Action
		refusal      string
	}{
		{name: "blank disk", disk: Disk{Holds: Blank}, seed: tpm, want: Erase},
		{name: "config file drops what the seed asks for", disk: Disk{Holds: Blank}, seed: tpm, config: clear, refusal: "add the key there"},
		{name: "data in clear", disk: inClear, config: tpm, refusal: "cannot be encrypted in place"},
		{name: "data in clear, erased", disk: inClear, config: tpm, erase: true, want: Erase},
		{name: "interrupted installation", disk: Disk{Holds: Cairn}, seed: tpm, want: Keep},
		{name: "k3OS", disk: Disk{Holds: K3OS}, seed: tpm, refusal: "takeover of k3OS cannot encrypt"},
		{name: "encrypted data", disk: encrypted, seed: clear, want: Keep},
		{name: "encrypted data, new config file", disk: encrypted, config: tpm, want: Keep},
		{name: "encrypted data, config file without the key", disk: encrypted, config: clear, refusal: "lacks cairn.encryption"},
		{name: "retired", disk: Disk{Holds: Cairn, starts: true, retired: true}, seed: tpm, want: Erase},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSystem(t)
			s.seed, s.asksForEncryption = c.seed, asksForEncryption(c.seed)
			got, err := s.Plan(c.disk, Options{Config: c.config, Erase: c.erase, Unattended: true})
			if wantRefusal(t, err, c.refusal); err == nil && got != c.want {
				t.Errorf("Plan() = %q; want %q", got, c.want)
			}
		})
	}
}

func TestPlanSpreadsNoRecoveryKeys(t *testing.T) {
	s := newSystem(t)
	s.recoveryKeys = true
	_, err := s.Plan(Disk{Holds: Blank}, Options{})
	wantRefusal(t, err, "would get a copy of the recovery keys")
	_, err = s.Plan(Disk{Holds: Cairn, starts: true, Encrypted: true}, Options{})
	wantRefusal(t, err, "")
}
