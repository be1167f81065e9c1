package system

import (
	"context"

	"github.com/cairn-os/cairn/pkg/boot/bootentry"
	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/linux/efi"
)

// addBootEntry gives the firmware an entry for the boot disk, at that disk's first boot in this PC. A failure is only logged, because
// the firmware has found the disk without one.
func (m *machine) addBootEntry(context.Context) error {
	// An entry must not lead to a damaged CAIRN_SYS, nor to a GUID that two disks have.
	unfit := m.seedErr != nil || m.data.copied
	if unfit || live.Is(m.data.disk) || !bootentry.Wanted(m.data.disk) {
		return nil
	}
	place := efi.First
	if m.opt.Line.Bool(encryption.SealedArgument) { // the key is sealed to the way by which the firmware starts now
		place = efi.Last
	}
	var isNew bool
	entry, err := bootentry.Of(m.data.disk)
	if err == nil {
		isNew, err = entry.RegisterOnce(place)
	}
	if err != nil {
		m.log.Printf("warning: the boot entry %q is not added to the firmware: %v", bootentry.Name, err)
	} else if isNew {
		m.log.Printf("a boot entry for /dev/%s is added to the firmware", m.data.disk)
	}
	return nil
}
