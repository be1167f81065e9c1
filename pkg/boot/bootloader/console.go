package bootloader

import (
	"errors"
	"fmt"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
)

// ErrConsole says that GRUB had the owner's serial console on record, and started the kernel with another one. The GRUB of a disk
// that was written in data format 1 does not read the setting, and only UEFI ever renews it.
var ErrConsole = errors.New("GRUB on this disk is too old for this setting. On a PC with UEFI, restart once this release is confirmed, which renews GRUB. " +
	"With a BIOS and on ARM, write the image to the disk again")

// KeepConsole has GRUB and the kernels of both slots use the serial console want. Call it at each boot, with the command line of the
// running kernel. It returns restart if the next boot will have another console than this one. An unchanged machine writes nothing.
//
// A console needs no counted tries, because a kernel starts without a port that it cannot find.
func (s *Store) KeepConsole(want config.SerialConsole, running string) (restart bool, err error) {
	var kept map[string]string
	if err := s.copies.disk.Do(false, func() error {
		data, err := s.copies.disk.Read(bootargs.ConsoleFile)
		kept, _ = slot.DecodeBlock(data) // GRUB takes a damaged file for an empty one, too
		return err
	}); err != nil {
		return false, fmt.Errorf("read the serial console's setting: %w", err)
	}
	inUse := bootargs.HasConsole(running, want)
	if kept["serial_console"] == want.WithSpeed() {
		if !inUse {
			return false, ErrConsole
		}
		return false, nil
	}
	data, err := bootargs.EncodeConsole(want)
	if err == nil {
		err = s.copies.disk.Do(true, func() error { return s.copies.put(bootargs.ConsoleFile, data) })
	}
	if err != nil {
		return false, fmt.Errorf("write the serial console's setting: %w", err)
	}
	return want == "" || !inUse, nil
}
