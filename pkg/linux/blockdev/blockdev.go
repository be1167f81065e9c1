// Package blockdev finds disks and partitions, and grows or repairs a disk's partition table (GPT).
//
// It reads sysfs. The kernel tells the names and GUIDs of partitions (PARTNAME, and PARTUUID from Linux 6.9 on); where
// it does not, the package reads them from the disk's GPT.
package blockdev

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/uptime"
)

// Device is a disk or a partition.
type Device struct {
	Name     string // "vda", "mmcblk0p6"
	Disk     string // the disk that holds it; of a disk its own name
	Number   int    // of the partition; 0 for a disk
	PartName string // its name in the GPT, or empty
	PartUUID string // lower case, or empty
	Start    int64  // of the partition on its disk, in bytes
	Size     int64  // in bytes
	Virtual  bool   // without hardware: loop, dm, ram, zram
}

// Path is the device's file.
func (d Device) Path() string { return "/dev/" + d.Name }

// ErrNotFound says that no device matched. One may still appear.
var ErrNotFound = errors.New("not found")

// slowestDisk is how long after the kernel's start a disk may still appear, because it spins up or sits behind a slow USB bridge.
const slowestDisk = 30 * time.Second

// SettleTime returns for how much longer disks that were plugged in at power-on may appear, in whole seconds; 0 afterwards. Wait that
// long before you conclude that the machine lacks a disk: Linux does not tell when it has found the last one.
func SettleTime() time.Duration { return max(0, slowestDisk-uptime.Now().Truncate(time.Second)) }

// sectorSize is the unit of sysfs, whatever the disk's own.
const sectorSize = 512

// Scan lists the machine's block devices, disks before their partitions. sysRoot is "/sys" on a node.
func Scan(sysRoot string) ([]Device, error) {
	class := filepath.Join(sysRoot, "class/block")
	entries, err := os.ReadDir(class)
	if err != nil {
		return nil, fmt.Errorf("list block devices: %w", err)
	}
	var all []Device
	for _, e := range entries {
		if hidden, _ := readInt(filepath.Join(class, e.Name(), "hidden")); hidden == 1 {
			continue // one path to an NVMe disk, such as nvme0c0n1; it has no file in /dev
		}
		d, err := readDevice(filepath.Join(class, e.Name()))
		if errors.Is(err, os.ErrNotExist) {
			continue // unplugged meanwhile
		}
		if err != nil {
			return nil, fmt.Errorf("list block devices: %w", err)
		}
		all = append(all, d)
	}
	slices.SortFunc(all, func(a, b Device) int {
		if c := strings.Compare(a.Disk, b.Disk); c != 0 {
			return c
		}
		return a.Number - b.Number
	})
	return all, nil
}

// readDevice reads one folder of /sys/class/block, a link into the tree of devices.
func readDevice(dir string) (Device, error) {
	real, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return Device{}, err
	}
	env, err := readEnv(filepath.Join(real, "uevent"))
	if err != nil {
		return Device{}, err
	}
	// Names with a slash ("cciss/c0d0") have a "!" in sysfs.
	d := Device{Name: strings.ReplaceAll(filepath.Base(real), "!", "/"), Virtual: isVirtual(real)}
	d.Disk = d.Name
	if sectors, err := readInt(filepath.Join(real, "size")); err == nil {
		d.Size = sectors * sectorSize
	}
	if env["DEVTYPE"] != "partition" {
		return d, nil
	}
	d.Disk = strings.ReplaceAll(filepath.Base(filepath.Dir(real)), "!", "/")
	d.PartName, d.PartUUID = env["PARTNAME"], strings.ToLower(env["PARTUUID"])
	if n, err := strconv.Atoi(env["PARTN"]); err == nil {
		d.Number = n
	}
	if sectors, err := readInt(filepath.Join(real, "start")); err == nil {
		d.Start = sectors * sectorSize
	}
	return d, nil
}

// nvmeSubsystem matches the folder of an NVMe drive that may have several controllers. Its disks lie below it, among the virtual devices.
var nvmeSubsystem = regexp.MustCompile(`^.*/devices/virtual/nvme-subsystem/[^/]+`)

// Controller returns the folder of the first controller if path lies in an NVMe subsystem of sysfs, and else path.
func Controller(path string) string {
	subsystem := nvmeSubsystem.FindString(path)
	if subsystem == "" {
		return path
	}
	entries, _ := os.ReadDir(subsystem) // none if it was unplugged meanwhile
	for _, e := range entries {
		if e.Type() != os.ModeSymlink || !strings.HasPrefix(e.Name(), "nvme") {
			continue
		}
		if controller, err := filepath.EvalSymlinks(filepath.Join(subsystem, e.Name())); err == nil {
			return controller
		}
	}
	return path
}

func isVirtual(path string) bool { return strings.Contains(Controller(path), "/devices/virtual/") }

func readEnv(path string) (map[string]string, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	env := map[string]string{}
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if key, value, ok := strings.Cut(lines.Text(), "="); ok {
			env[key] = value
		}
	}
	return env, lines.Err()
}

func readInt(path string) (int64, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
}

// List lists this machine's devices. It reads names and GUIDs that the kernel does not know from the disks.
func List() ([]Device, error) {
	all, err := Scan("/sys")
	if err != nil {
		return nil, err
	}
	return Complete(all, ReadDisk), nil
}

// ListSettled is [List] for callers that may run while a disk appears. The kernel adds a disk's partitions one by one, so List may
// show only the first of them. Of each disk that has a wanted device, ListSettled returns all partitions. It waits for no other disk.
func ListSettled(wanted func(Device) bool) ([]Device, error) {
	return listSettled(List, awaitPartitions, wanted)
}

func listSettled(list func() ([]Device, error), await func(disk string), wanted func(Device) bool) ([]Device, error) {
	settled := map[string]bool{}
	for {
		all, err := list()
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(all, func(d Device) bool { return wanted(d) && !settled[d.Disk] })
		if i < 0 {
			return all, nil
		}
		await(all[i].Disk)
		settled[all[i].Disk] = true
	}
}

// awaitPartitions returns once the kernel has added the partitions of a disk, with their files in /dev. It holds the disk's open_mutex
// meanwhile, for which open(2) waits (Linux, block/partitions/core.c, bdev_disk_changed).
func awaitPartitions(disk string) {
	if f, err := os.Open("/dev/" + disk); err == nil { // whoever uses a disk that does not open reports that
		f.Close()
	}
}

// Complete adds names and GUIDs that the kernel does not know. read returns the GPT of a disk. Complete skips disks
// whose table cannot be read.
func Complete(all []Device, read func(disk string) (*Table, error)) []Device {
	all = slices.Clone(all)
	tables := map[string]*Table{}
	for i := range all {
		d := &all[i]
		if d.Number == 0 || d.PartUUID != "" {
			continue
		}
		t, known := tables[d.Disk]
		if !known {
			t, _ = read(d.Disk) // nil: no GPT, or none that can be read
			tables[d.Disk] = t
		}
		if t == nil {
			continue
		}
		for _, p := range t.Partitions {
			if p.Number == d.Number && p.Start == d.Start {
				d.PartName, d.PartUUID = p.Name, p.UUID
			}
		}
	}
	return all
}

// DisksOf returns the names of the disks that have a partition with the PARTUUID. There are several if one is a copy of another. Then
// the disk with the largest partition comes first: an image has small ones, which grow once the disk is in use.
func DisksOf(all []Device, partUUID string) []string {
	largest := map[string]int64{}
	var found []string
	for _, d := range all {
		if d.Number == 0 {
			continue
		}
		largest[d.Disk] = max(largest[d.Disk], d.Size)
		if d.PartUUID == strings.ToLower(partUUID) {
			found = append(found, d.Disk)
		}
	}
	slices.SortFunc(found, func(a, b string) int {
		return cmp.Or(cmp.Compare(largest[b], largest[a]), strings.Compare(a, b))
	})
	return found
}

// DiskUnder returns the name of the disk with the file system of path, which lies on a device mapper (dm-verity).
func DiskUnder(path string) (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return "", fmt.Errorf("find the disk of %s: %w", path, err)
	}
	disk, err := diskBelow(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err != nil {
		return "", fmt.Errorf("find the disk of %s: %w", path, err)
	}
	return disk, nil
}

// diskBelow returns the disk below a device mapper, whose folder in sysfs is dir.
func diskBelow(dir string) (string, error) {
	below, err := filepath.Glob(filepath.Join(dir, "slaves/*"))
	if err != nil || len(below) == 0 {
		return "", errors.Join(err, ErrNotFound)
	}
	d, err := readDevice(below[0])
	return d.Disk, err
}

// ByName returns the partition of the disk with a GPT name.
func ByName(all []Device, disk, name string) (Device, error) {
	var found []Device
	for _, d := range all {
		if d.Number != 0 && d.Disk == disk && d.PartName == name {
			found = append(found, d)
		}
	}
	switch len(found) {
	case 0:
		return Device{}, fmt.Errorf("partition %s of /dev/%s: %w", name, disk, ErrNotFound)
	case 1:
		return found[0], nil
	}
	return Device{}, fmt.Errorf("partition %s is twice on /dev/%s: %s and %s", name, disk, found[0].Path(), found[1].Path())
}
