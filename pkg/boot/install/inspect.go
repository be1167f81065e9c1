package install

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/luks"
)

// volume is a partition or a whole disk, with its file system or other signature.
type volume struct {
	blockdev.Device
	label, kind string // "" if blkid(8) knows none
}

var (
	blkidLabel = regexp.MustCompile(`\bLABEL="([ -!#-~]*)"`)
	blkidType  = regexp.MustCompile(`\bTYPE="([ -!#-~]*)"`)
)

// identify asks blkid(8) about the device at path.
func identify(d blockdev.Device, path string) volume {
	out, _ := exec.Command("/usr/sbin/blkid", path).Output() // it fails for what it does not know
	field := func(pattern *regexp.Regexp) string {
		if m := pattern.FindSubmatch(out); m != nil {
			return string(m[1])
		}
		return ""
	}
	return volume{Device: d, label: field(blkidLabel), kind: field(blkidType)}
}

func (v volume) String() string {
	return strings.Join(strings.Fields(strings.Join([]string{v.Name, gigabytes(v.Size), v.PartName, v.label, v.kind}, " ")), " ")
}

// onlyBoots reports whether v is a partition that k3OS has for its boot loader. Boards have a small FAT with any label. What is
// tiny and has no file system is a BIOS boot partition, or the extended partition of an MBR.
func (v volume) onlyBoots() bool {
	switch {
	case v.label == "K3OS_GRUB":
		return true
	case v.kind == "vfat":
		return v.Size <= 64*mib
	case v.kind == "":
		return v.Size <= 2*mib
	}
	return false
}

// inspect returns d with what it holds. path is its device, and volumes are the disk and the partitions that the kernel knows.
// What cannot be read or recognised is never Blank.
func (s *System) inspect(d Disk, path string, volumes []volume) Disk {
	formatted := false // as a whole, without partitions
	for _, v := range volumes {
		if v.Number == 0 && v.kind == "" {
			continue
		}
		formatted = formatted || v.Number == 0
		d.Partitions = append(d.Partitions, v.String())
		switch {
		case v.label == "K3OS_STATE" && d.k3osState == "":
			d.k3osState = v.Path()
		case v.Number != 0 && !v.onlyBoots():
			d.others = append(d.others, v.Path())
		}
	}
	d.Holds = Other
	f, err := os.Open(path)
	if err != nil {
		return d
	}
	defer f.Close()
	erased := !formatted && erasedByInstaller(f)
	if erased { // the kernel may still know the old partitions
		d.k3osState, d.others = "", nil
	}
	switch {
	case s.holdsCairn(f, erased):
		w := writer{system: s, to: f}
		d.Holds, d.k3osState = Cairn, ""
		d.starts = w.holdsSystem(slot.A) || w.holdsSystem(slot.B)
	case erased && unused(f, 512, mib-512):
		d.Holds, d.Partitions = Blank, nil
	case d.k3osState != "":
		d.Holds = K3OS
	case len(d.Partitions) == 0 && hasBlankEnds(f, d.Size):
		d.Holds = Blank
	}
	// An interrupted takeover continues with its copy, unless somebody has put the disk to another use since.
	foreign := d.Holds == Other && len(d.Partitions) > 0 && !erased
	if reused := d.starts || foreign; !reused && exists(s.copyOf(d)) {
		d.Holds = K3OS
	}
	return d
}

// holdsCairn reports whether the disk has Cairn's partitions. Without a readable partition table it must not be erased unasked
// if Cairn's data is in its place, or if nobody can tell.
func (s *System) holdsCairn(disk *os.File, erased bool) bool {
	sector, err := blockdev.SectorSize(disk)
	if err != nil {
		return true
	}
	if table, err := blockdev.ReadTable(disk, sector); err == nil {
		return has(table, partition.Data)
	}
	if erased {
		return false
	}
	data, _ := partition.Find(s.table, partition.Data)
	content := io.NewSectionReader(disk, data.Start, data.Size)
	if _, err := luks.ReadHeader(content); err == nil {
		return true
	}
	label, err := blockdev.Ext4Label(content)
	unreadable := err != nil && !errors.Is(err, io.EOF)
	return label == partition.Data || unreadable
}

// The parts of a master boot record: the length of its code, where its four entries begin, and the type of the entry that
// protects a GPT.
const mbrCode, mbrEntries, mbrProtective, mbrActive = 440, 446, 0xee, 0x80

// erasedByInstaller reports whether an installation has begun to erase the disk, and nobody has partitioned it since. Other
// programs leave the installer's boot code in place, so that alone proves nothing.
func erasedByInstaller(disk io.ReaderAt) bool {
	sector := make([]byte, 512)
	if _, err := disk.ReadAt(sector, 0); err != nil || !bytes.HasPrefix(sector, incomplete()[:mbrCode]) {
		return false
	}
	if sector[mbrEntries+4] == mbrProtective { // the installer has begun its GPT, if there is no other
		return unused(disk, 512, mib-512)
	}
	return bytes.Equal(sector, incomplete())
}

// hasBlankEnds reports whether a disk is unused where partition tables, file systems, LVM, LUKS, RAID and ZFS keep their
// signatures. Some lie only at the end. The beginning includes that of a first partition whose table was wiped.
func hasBlankEnds(disk io.ReaderAt, size int64) bool {
	return unused(disk, 0, min(4*mib, size)) && unused(disk, max(size-mib, 0), min(mib, size))
}

// unused reports whether a part of a disk is all zeros, or all ones, as erased flash may be.
func unused(disk io.ReaderAt, at, size int64) bool {
	data := make([]byte, size)
	if _, err := disk.ReadAt(data, at); err != nil {
		return false
	}
	return bytes.Count(data, []byte{0}) == len(data) || bytes.Count(data, []byte{0xff}) == len(data)
}
