// Package bootdisk finds the disk that the machine was booted from, and waits for it if it appears late.
package bootdisk

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/uevent"
)

// Finder looks for the boot disk. Tests replace its functions.
type Finder struct {
	Logf guard.Logf
	// Scan lists the block devices with their names and GUIDs; see [blockdev.ListSettled].
	Scan func(wanted func(blockdev.Device) bool) ([]blockdev.Device, error)
	// Repair restores a torn partition table from its backup, if that lists the partition. It reports whether it did.
	Repair func(disk, partUUID string) (bool, error)
	// Changed receives when devices may have appeared.
	Changed <-chan struct{}
	// Remind is how often the console says what the machine waits for, and how often Find reads sysfs without an
	// event.
	Remind time.Duration
}

// Find waits until the disk with the partition appears, or ctx ends. The devices include all partitions of that disk.
func (f *Finder) Find(ctx context.Context, partUUID string) (disk string, devices []blockdev.Device, err error) {
	tick := time.NewTicker(f.Remind)
	defer tick.Stop()
	repaired := map[string]bool{}
	for {
		devices, err = f.Scan(func(d blockdev.Device) bool { return strings.EqualFold(d.PartUUID, partUUID) })
		if err != nil {
			return "", nil, err
		}
		if disks := blockdev.DisksOf(devices, partUUID); len(disks) > 0 {
			for _, other := range disks[1:] {
				f.Logf("/dev/%s and /dev/%s hold the same image: /dev/%s is used. Take the other one out", disks[0], other, disks[0])
			}
			return disks[0], devices, nil
		}
		select {
		case <-ctx.Done():
			return "", nil, fmt.Errorf("partition with PARTUUID %s: %w; disks seen: %s", partUUID, blockdev.ErrNotFound, names(devices))
		case <-f.Changed:
		case <-tick.C:
			f.Logf("waiting for the disk with partition %s; disks so far: %s", partUUID, names(devices))
			f.repair(devices, partUUID, repaired)
		}
	}
}

// repair restores the tables of disks that show no partitions. Linux does not use the backup of a table that a power
// cut tore.
func (f *Finder) repair(devices []blockdev.Device, partUUID string, tried map[string]bool) {
	for _, d := range devices {
		realDisk := d.Number == 0 && !d.Virtual && d.Size != 0
		if !realDisk || tried[d.Name] || hasPartitions(devices, d.Name) {
			continue
		}
		tried[d.Name] = true
		switch did, err := f.Repair(d.Name, partUUID); {
		case err != nil:
			f.Logf("%s has no partition table that can be used: %v", d.Path(), err)
		case did:
			f.Logf("%s had a torn partition table; it was restored from its backup", d.Path())
		}
	}
}

func hasPartitions(devices []blockdev.Device, disk string) bool {
	for _, d := range devices {
		if d.Disk == disk && d.Number != 0 {
			return true
		}
	}
	return false
}

func names(devices []blockdev.Device) string {
	var disks []string
	for _, d := range devices {
		if d.Number == 0 && !d.Virtual && d.Size > 0 {
			disks = append(disks, fmt.Sprintf("%s (%d MiB)", d.Path(), d.Size>>20))
		}
	}
	if len(disks) == 0 {
		return "none"
	}
	return strings.Join(disks, ", ")
}

// Find looks for the disk on this machine.
func Find(ctx context.Context, logf guard.Logf, partUUID string) (string, []blockdev.Device, error) {
	changed := make(chan struct{}, 1)
	listener, err := uevent.Listen() // before the first scan, so that no device is missed
	if err != nil {
		logf("%v: looking for disks every second", err)
	} else {
		listening, stop := context.WithCancel(ctx)
		notify := func() {
			select {
			case changed <- struct{}{}:
			default:
			}
		}
		done := guard.Go(logf, "device events", func() error {
			err := listener.Run(listening, func(e uevent.Event) {
				if e.Subsystem() == "block" {
					notify()
				}
			}, func(error) { notify() })
			if listening.Err() != nil {
				return nil
			}
			return err
		})
		defer func() { stop(); <-done }()
	}
	f := Finder{Logf: logf, Scan: blockdev.ListSettled, Repair: blockdev.RepairDisk, Changed: changed, Remind: time.Second}
	return f.Find(ctx, partUUID)
}
