// Package bootentry gives a PC's UEFI firmware the boot entry "Cairn", which starts shim on CAIRN_SYS.
//
// Without it, some firmware finds nothing to start on a built-in disk. Other firmware may start the spare loader on a slot's boot
// partition, to which no key is sealed.
package bootentry

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/efi"
)

// Name is what the firmware's menu shows.
const Name = "Cairn"

// Wanted reports whether a disk such as "sda" gets an entry: a built-in one of a PC that UEFI has started. Firmware finds a USB drive
// by itself, and such a drive must not take the entry of the machine's own disk.
func Wanted(disk string) bool {
	if _, err := os.Stat("/sys/firmware/efi"); err != nil || runtime.GOARCH != "amd64" {
		return false
	}
	device, err := filepath.EvalSymlinks(filepath.Join("/sys/block", strings.ReplaceAll(disk, "/", "!")))
	return err == nil && !strings.Contains(device, "/usb")
}

// Of returns the entry for a disk such as "sda".
func Of(disk string) (efi.Entry, error) {
	f, err := os.Open("/dev/" + disk)
	if err != nil {
		return efi.Entry{}, err
	}
	defer f.Close()
	sector, errSector := blockdev.SectorSize(f)
	table, errTable := blockdev.ReadDisk(disk)
	if err := errors.Join(errSector, errTable); err != nil {
		return efi.Entry{}, err
	}
	for _, p := range table.Partitions {
		if p.Name == partition.System {
			return entry(p, int64(sector)), nil
		}
	}
	return efi.Entry{}, fmt.Errorf("partition %s of /dev/%s: %w", partition.System, disk, blockdev.ErrNotFound)
}

func entry(p blockdev.Partition, sector int64) efi.Entry {
	return efi.Entry{
		Description: Name, File: strings.ReplaceAll("/"+loader.ShimFile, "/", `\`),
		Partition: efi.Partition{Number: uint32(p.Number), Start: uint64(p.Start / sector), Size: uint64(p.Size / sector), GUID: p.UUID},
	}
}

// Register gives the firmware the entry for a disk: see efi.Entry.Register.
func Register(disk string, place efi.Place) error {
	e, err := Of(disk)
	if err != nil {
		return err
	}
	return e.Register(place)
}

// SpareLoader returns the name of the slot's boot partition whose loader the firmware has started, or "". It also returns "" for a
// BIOS, and if the firmware's entry names no partition.
func SpareLoader() string {
	started, err := efi.Current()
	if err != nil {
		return ""
	}
	devices, _ := blockdev.List() // it has the GUIDs that the firmware saw, also after the first boot has renewed them
	return spareLoader(started, devices)
}

func spareLoader(started efi.Entry, devices []blockdev.Device) string {
	for _, d := range devices {
		ofSlot := d.PartName == partition.BootA || d.PartName == partition.BootB
		if ofSlot && d.PartUUID == started.Partition.GUID {
			return d.PartName
		}
	}
	return ""
}
