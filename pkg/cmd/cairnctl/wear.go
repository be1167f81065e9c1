//go:build linux

package main

import (
	"context"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/wear"
)

// describeWear asks the disks how worn they are. It returns nil if there is nothing to say.
func (n node) describeWear(ctx context.Context) *status.Wear {
	looked := make(chan *status.Wear, 1)
	go func() { looked <- wearOf(wear.Disks(n.root)) }()
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	select {
	case found := <-looked:
		return found
	case <-ctx.Done():
		return &status.Wear{Error: "a disk does not answer"}
	}
}

func wearOf(disks []wear.Disk, err error) *status.Wear {
	var found status.Wear
	for _, d := range disks {
		if d.Wear != nil {
			found.Disks = append(found.Disks, status.DiskWear{Name: d.Name, UsedPercent: d.Wear.UsedPercent, ReserveLow: d.Wear.ReserveLow})
		}
	}
	if err != nil && len(disks) > 0 {
		found.Error = err.Error()
	}
	if len(found.Disks) == 0 && found.Error == "" {
		return nil
	}
	return &found
}
