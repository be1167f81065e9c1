package grub

import (
	"bytes"
	"context"
	"debug/pe"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/build/secureboot"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/upgrade/signing"
)

// addEFI adds what a PC's UEFI starts: Debian's shim, and a GRUB with the given modules that key has signed. dir is from inputs.
func (i *Images) addEFI(ctx context.Context, from Trees, dir, modules string, key signing.SecureBootKey) error {
	sbat := filepath.Join(dir, "sbat.csv")
	if err := from.writeSBAT(sbat); err != nil {
		return fmt.Errorf("copy the SBAT lines of Debian's GRUB: %w", err)
	}
	unsigned, err := from.mkimage(ctx, dir, target.AMD64.GRUB, directory, modules+"efi_gop efi_uga", "--sbat", sbat)
	if err != nil {
		return err
	}
	if i.EFI, err = secureboot.Sign(ctx, from.Tools, key, unsigned); err != nil {
		return err
	}
	i.EFIPath, i.Certificate = loader.GRUBFile, key.Certificate
	if i.Shim, err = os.ReadFile(filepath.Join(from.Modules, "usr/lib/shim/shimx64.efi.signed")); err != nil {
		return err
	}
	i.MokManager, err = os.ReadFile(filepath.Join(from.Modules, "usr/lib/shim/mmx64.efi.signed"))
	return err
}

// writeSBAT writes the SBAT lines of Debian's own GRUB to path. They say which security fixes its modules have, and shim starts no GRUB
// without them (https://github.com/rhboot/shim/blob/main/SBAT.md).
func (from Trees) writeSBAT(path string) error {
	f, err := pe.Open(filepath.Join(from.Modules, "usr/lib/grub/x86_64-efi/monolithic/grubx64.efi"))
	if err != nil {
		return err
	}
	defer f.Close()
	section := f.Section(".sbat")
	if section == nil {
		return errors.New("it has no section .sbat")
	}
	lines, err := section.Data()
	if err != nil {
		return err
	}
	return os.WriteFile(path, bytes.TrimRight(lines, "\x00"), 0o600)
}
