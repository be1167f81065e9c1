package install

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/blockdev"
)

// Content is what a disk holds.
type Content string

// The contents that an installation tells apart.
const (
	Blank Content = "blank" // nothing, or only what an interrupted installation wrote
	Cairn Content = "Cairn"
	K3OS  Content = "k3OS"
	Other Content = "other"
)

// Disk is a disk to install on.
type Disk struct {
	Name       string   `json:"name"` // "sda"
	Model      string   `json:"model,omitempty"`
	Size       int64    `json:"size"` // in bytes
	Holds      Content  `json:"holds"`
	Partitions []string `json:"partitions,omitempty"` // a line for a person about each
	// Encrypted says that the disk holds a Cairn whose data partition is encrypted and in use.
	Encrypted bool `json:"encrypted,omitempty"`

	retired   bool     // it holds a Cairn whose keys are destroyed
	starts    bool     // it holds a Cairn with a system in one of its slots
	k3osState string   // the device of K3OS_STATE; "" also if a takeover has erased it and was interrupted
	others    []string // partitions that are not k3OS's
}

// Path is the disk's device.
func (d Disk) Path() string { return "/dev/" + d.Name }

func (d Disk) partition(name string) (blockdev.Device, error) {
	devices, err := blockdev.List()
	if err != nil {
		return blockdev.Device{}, err
	}
	return blockdev.ByName(devices, d.Name, name)
}

// String describes the disk in one line.
func (d Disk) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s  %s  %s", d.Path(), gigabytes(d.Size), d.Model))
}

// Summary says in a few words what the disk holds, and returns "" if it is blank.
func (d Disk) Summary() string {
	switch d.Holds {
	case Blank:
		return ""
	case Other:
		return cmp.Or(strings.Join(d.Partitions, ", "), "unknown data")
	}
	return string(d.Holds)
}

func gigabytes(n int64) string { return fmt.Sprintf("%.1f GB", float64(n)/1e9) }

// noDisk matches devices of the kernel that look like disks: CD drives, floppies, and the boot areas of an eMMC.
var noDisk = regexp.MustCompile(`^(sr|fd|mtdblock)[0-9]|(boot[0-9]|rpmb)$`)

// isTarget reports whether device is a whole disk with a medium, and not the one that the system runs from.
func (s *System) isTarget(device blockdev.Device) bool {
	if device.Number != 0 || device.Virtual || noDisk.MatchString(device.Name) {
		return false
	}
	return device.Size > 0 && device.Name != s.disk
}

// Disks lists the machine's disks, without the one that the system runs from.
func (s *System) Disks() ([]Disk, error) {
	devices, err := blockdev.ListSettled(s.isTarget)
	if err != nil {
		return nil, err
	}
	var all []Disk
	for _, device := range devices {
		if !s.isTarget(device) {
			continue
		}
		attribute := func(name string) string {
			text, _ := os.ReadFile(filepath.Join("/sys/block", device.Name, "device", name)) // each bus has another one
			return strings.TrimSpace(string(text))
		}
		d := Disk{Name: device.Name, Model: cmp.Or(attribute("model"), attribute("name")), Size: device.Size}
		var volumes []volume
		for _, p := range devices {
			if p.Disk == d.Name {
				volumes = append(volumes, identify(p, p.Path()))
			}
		}
		if d = s.inspect(d, d.Path(), volumes); d.Holds == Cairn {
			d = inspectEncryption(d)
		}
		all = append(all, d)
	}
	return all, nil
}

func has(t *blockdev.Table, name string) bool {
	return slices.ContainsFunc(t.Partitions, func(p blockdev.Partition) bool { return p.Name == name })
}

// smallest is the size of a disk that is sold as 4 GB, less what makers keep.
const smallest = 3_700_000_000

// Fits returns why the machine could not run from d, or nil.
func (s *System) Fits(d Disk) error {
	if d.Size < smallest {
		return fmt.Errorf("%s has %s; Cairn needs 4 GB", d.Path(), gigabytes(d.Size))
	}
	sector, _ := os.ReadFile(filepath.Join("/sys/block", d.Name, "queue/logical_block_size"))
	if _, err := os.Stat("/sys/firmware/efi"); err != nil && strings.TrimSpace(string(sector)) != "512" {
		return fmt.Errorf("%s has large sectors, from which only UEFI starts; start the USB drive by UEFI", d.Path())
	}
	return nil
}
