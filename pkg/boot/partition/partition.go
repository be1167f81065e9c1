// Package partition defines the partition table of a machine's disk: order, names, numbers, types and sizes. The image
// builder writes it, GRUB knows the partitions by number, and init finds them by name.
//
// The numbers are the same on every target. They are not the order on the disk: the partition that a BIOS needs has
// number 7 and lies first. ../DESIGN.md says what the partitions hold.
//
// # The data partition
//
// CAIRN_DATA is the last partition. The image holds it with a small ext4 file system that was made at build time. Init
// grows the partition at boot, then mounts the file system and grows that. Both steps can be repeated at any later
// boot, also after the disk was copied to a larger one. So no power cut at the first boot can leave half of a file
// system. Init makes one only to encrypt an unused partition: see ../encryption/DESIGN.md.
package partition

import "github.com/cairn-os/cairn/pkg/layout"

// GPT names.
const (
	System = "CAIRN_SYS"    // GRUB and its state, FAT32
	BootA  = "CAIRN_BOOT_A" // kernel of slot a, FAT32
	BootB  = "CAIRN_BOOT_B"
	RootA  = "CAIRN_ROOT_A" // root of slot a, EROFS with its dm-verity tree
	RootB  = "CAIRN_ROOT_B"
	Data   = "CAIRN_DATA" // everything that persists, ext4
	BIOS   = "CAIRN_BIOS" // GRUB's core image, x86 only
)

// Files is where a container with slots has its partitions, as files with the partitions' names. The program that
// starts the container makes them.
const Files = layout.RunDir + "/disk"

// LiveData is the label of a file system on a whole disk, where a diskless machine keeps its data.
const LiveData = "CAIRN_LIVE"

// Parked is the first entry of a tar archive in the root partition of slot b. A workstation parks container images there that the
// seed has no room for, and the first boot unpacks them below /var/lib/cairn.
const Parked = "images/"

// The files on CAIRN_SYS from which a first boot restores a cluster: a backup, and the key that decrypts it.
const (
	SeedBackup    = "seed/backup.age"
	SeedBackupKey = "seed/backup.key"
)

// SeedImages is the folder on CAIRN_SYS whose container images every start imports.
const SeedImages = "seed/images"

// DataImages is the directory on the data partition whose container images a machine imports.
const DataImages = layout.StateDir + "/images"

// Partition numbers. images/grub.cfg names the first three.
const (
	SystemNumber = 1
	BootANumber  = 2
	BootBNumber  = 3
	RootANumber  = 4
	RootBNumber  = 5
	DataNumber   = 6
	BIOSNumber   = 7
)

// GPT type GUIDs (UEFI specification 2.10, table 5.7, and the Discoverable
// Partitions Specification).
const (
	TypeESP   = "C12A7328-F81F-11D2-BA4B-00A0C93EC93B"
	TypeLinux = "0FC63DAF-8483-4772-8E79-3D69D8477DE4"
	TypeBIOS  = "21686148-6449-6E6F-744E-656564454649"
)

// MiB is the unit of sizes. Every partition starts at a multiple of it, which fits the erase blocks of common flash.
const MiB = 1 << 20

// Partition is one entry of the table.
type Partition struct {
	Number int
	Name   string // of the GPT
	Type   string // a GUID
	Start  int64  // bytes from the start of the disk
	Size   int64  // bytes; Data grows beyond it
}

// Table returns the partitions in the order of the disk. With bios it includes the BIOS boot partition that x86
// machines need.
func Table(bios bool) []Partition {
	parts := []Partition{
		// The boot partitions are ESPs, too: if CAIRN_SYS is lost, UEFI finds the spare copy of GRUB on one of them.
		{Number: SystemNumber, Name: System, Type: TypeESP, Size: 128 * MiB},
		{Number: BootANumber, Name: BootA, Type: TypeESP, Size: 256 * MiB},
		{Number: BootBNumber, Name: BootB, Type: TypeESP, Size: 256 * MiB},
		{Number: RootANumber, Name: RootA, Type: TypeLinux, Size: 1024 * MiB},
		{Number: RootBNumber, Name: RootB, Type: TypeLinux, Size: 1024 * MiB},
		{Number: DataNumber, Name: Data, Type: TypeLinux, Size: 128 * MiB},
	}
	if bios {
		parts = append([]Partition{{Number: BIOSNumber, Name: BIOS, Type: TypeBIOS, Size: 1 * MiB}}, parts...)
	}
	start := int64(MiB)
	for i := range parts {
		parts[i].Start = start
		start += parts[i].Size
	}
	return parts
}

// DiskSize returns the size in bytes of the smallest disk that holds parts and the backup of the partition table.
func DiskSize(parts []Partition) int64 {
	last := parts[len(parts)-1]
	return last.Start + last.Size + MiB
}

// TreeSize returns at least the size of the dm-verity tree that follows a root file system of size bytes: 1/127 of it.
func TreeSize(size int64) int64 { return size/100 + MiB }

// Find returns the partition with a GPT name.
func Find(parts []Partition, name string) (Partition, bool) {
	for _, p := range parts {
		if p.Name == name {
			return p, true
		}
	}
	return Partition{}, false
}

// DataOptions returns the options of mke2fs(8) for the data partition, with one more extended option. They are given in full, so
// that no configuration file counts.
func DataOptions(extended string) []string {
	return []string{
		"-q", "-F", "-t", "ext4", "-L", Data, "-b", "4096", "-I", "256",
		"-i", "16384", // bytes per inode: pods and images have many small files
		// Percent reserved for the system, see init's mount options. While the file system grows, the kernel keeps whole percents of
		// what it finds, rounded down: with 1 here it would keep none. With 2 it keeps 1.
		"-m", "2",
		// The journal cannot grow with the file system, so it gets the size
		// that a larger one would have.
		"-J", "size=32",
		"-O", "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super," +
			"large_file,huge_file,dir_nlink,extra_isize,metadata_csum",
		// Nothing is left for the first mount, when power may be cut. The file system can grow to 1 TiB while it is mounted.
		"-E", "lazy_itable_init=0,lazy_journal_init=0,nodiscard,root_owner=0:0,resize=268435456," + extended,
	}
}
