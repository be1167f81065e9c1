// Package wear reads how worn a machine's disks are, and how much is written to them.
//
// eMMC and NVMe disks estimate their wear themselves. SD cards, USB drives and SATA disks tell the kernel nothing about it.
package wear

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/blockdev"
)

// Disk is a disk inside the machine, or plugged into it.
type Disk struct {
	Name    string    // "mmcblk0"
	Size    int64     // in bytes
	Written int64     // bytes since the boot
	Wear    *Estimate // nil if the disk has none
}

// Estimate is what a disk says about its own wear.
type Estimate struct {
	// UsedPercent is how much of its rated life the disk has used. It can exceed 100.
	UsedPercent int
	// ReserveLow says that the disk has used up most of the spare blocks that replace worn ones.
	ReserveLow bool
}

var (
	// hardwarePartition matches the parts of an eMMC that the kernel lists as disks of their own.
	hardwarePartition = regexp.MustCompile(`^mmcblk\d+(boot\d|gp\d|rpmb)$`)
	// iSCSI matches the path in sysfs of a volume on another machine.
	iSCSI = regexp.MustCompile(`/host\d+/session\d+/`)
)

// Disks lists the disks. root holds sys and dev, and is "/" on a machine. If something cannot be read, Disks returns the rest and
// an error.
func Disks(root string) ([]Disk, error) {
	devices, err := blockdev.Scan(filepath.Join(root, "sys"))
	if err != nil {
		return nil, err
	}
	var all []Disk
	var problems []error
	for _, d := range devices {
		isDisk := d.Name == d.Disk && !hardwarePartition.MatchString(d.Name)
		if !isDisk || d.Virtual || d.Size == 0 {
			continue
		}
		dir := filepath.Join(root, "sys/class/block", strings.ReplaceAll(d.Name, "/", "!"))
		hardware, err := filepath.EvalSymlinks(filepath.Join(dir, "device"))
		if err != nil || iSCSI.MatchString(hardware) {
			continue
		}
		disk := Disk{Name: d.Name, Size: d.Size}
		var writtenErr, wearErr error
		disk.Written, writtenErr = written(dir)
		switch {
		case strings.HasPrefix(d.Name, "mmcblk"):
			disk.Wear, wearErr = readEMMC(hardware)
		case strings.HasPrefix(d.Name, "nvme"):
			disk.Wear, wearErr = readNVMe(filepath.Join(root, "dev", filepath.Base(blockdev.Controller(hardware))))
		}
		if err := errors.Join(writtenErr, wearErr); err != nil {
			problems = append(problems, fmt.Errorf("disk %s: %w", d.Name, err))
		}
		all = append(all, disk)
	}
	return all, errors.Join(problems...)
}

// written reads the seventh field of a disk's stat, which counts sectors of 512 bytes: see the kernel's Documentation/block/stat.rst.
func written(dir string) (int64, error) {
	text, err := os.ReadFile(filepath.Join(dir, "stat"))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(text))
	if len(fields) < 7 {
		return 0, fmt.Errorf("stat has only %d fields", len(fields))
	}
	sectors, err := strconv.ParseInt(fields[6], 10, 64)
	return sectors * 512, err
}
