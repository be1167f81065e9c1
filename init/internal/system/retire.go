package system

import (
	"context"
	"fmt"

	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/reset"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/linux/power"
)

// isRetired reports whether `cairnctl reset --retire` has marked the boot disk.
func (m *machine) isRetired() bool {
	return !m.opt.Container && m.data.volume().ReadMark().Stage == encryption.Retired
}

// retire overwrites the boot disk's seed and data, and switches the machine off. If an earlier boot has done that, the next phase
// says that the machine is retired.
func (m *machine) retire(ctx context.Context) error {
	disk, err := reset.OwnDisk(m.data.disk)
	if err != nil {
		return err
	}
	running, _ := m.slot.status()
	mayNeedB := slot.Slot(running.Name) != slot.A || m.slot.current() != nil // to go on after a power cut
	if spare, err := m.data.sibling(partition.RootB); err == nil && !mayNeedB {
		disk.Spare = spare.Path()
	}
	var wiped bool
	if err := m.mayEndBoot(ctx, func(ctx context.Context) (err error) {
		if wiped, err = disk.Wipe(ctx, m.log.Printf); err != nil {
			return fmt.Errorf("%w; the disk still has data: start the machine again, or destroy the disk", err)
		}
		return nil
	}); err != nil || !wiped {
		return err
	}
	m.request(power.PowerOff)
	return sequence.ErrEnd
}
