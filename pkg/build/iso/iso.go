// Package iso writes the image for CDs and virtual media. It starts by BIOS and by UEFI (El Torito), and runs from memory: see
// package live.
package iso

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem/fat12"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/live/pack"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/grub"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/config"
)

// ToolPackages is what Build needs in Spec.Tools.
var ToolPackages = []string{"xorriso"}

// Spec is everything that the CD is made from.
type Spec struct {
	Disk  string      // path of the disk image, with its seed
	GRUB  grub.Images // of grub.BuildCD
	Epoch time.Time   // of every file
	Tools string      // an unpacked tree with ToolPackages

	Console config.SerialConsole // of the CD's GRUB and kernel
}

// Build writes the CD's image to the path out.
func Build(ctx context.Context, s Spec, out string) (err error) {
	defer progress.FromContext(ctx).Start("iso: write").Done(&err)
	dir, err := os.MkdirTemp(filepath.Dir(out), ".iso-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	own := filepath.Join(dir, "cairn")
	if err := os.Mkdir(own, 0o755); err != nil {
		return err
	}
	for _, name := range []string{"vmlinuz", "initramfs.img"} {
		data, err := imagefile.ReadFile(s.Disk, partition.BootA, name)
		if err := errors.Join(err, os.WriteFile(filepath.Join(own, name), data, 0o644)); err != nil {
			return err
		}
	}
	err = errors.Join(os.WriteFile(filepath.Join(own, "bios.img"), s.GRUB.Core, 0o644), s.writeCommandLine(filepath.Join(own, "slot.env")),
		writeESP(filepath.Join(own, "efi.img"), s.GRUB, s.Epoch), pack.File(filepath.Join(own, "live.img"), s.Disk))
	if err != nil {
		return err
	}
	cmd := debian.Command(ctx, s.Tools, "usr/bin/xorriso", "-no_rc", "-as", "mkisofs", "-quiet", "-r", "-J", "-V", "CAIRN",
		"--set_all_file_dates", fmt.Sprint("=", s.Epoch.Unix()),
		"-b", "cairn/bios.img", "-no-emul-boot", "-boot-load-size", "4", "-boot-info-table",
		"-eltorito-alt-boot", "-e", "cairn/efi.img", "-no-emul-boot", "-o", out+".tmp", dir)
	cmd.Env = append(cmd.Env, fmt.Sprint("SOURCE_DATE_EPOCH=", s.Epoch.Unix()))
	if _, err := child.Output(cmd); err != nil {
		return err
	}
	return os.Rename(out+".tmp", out)
}

// writeCommandLine writes the slot's kernel command line with s.Console, as a file for GRUB.
func (s Spec) writeCommandLine(path string) error {
	data, err := imagefile.ReadFile(s.Disk, partition.BootA, "slot.env")
	if err != nil {
		return err
	}
	env, err := slot.DecodeBlock(data)
	if err != nil {
		return err
	}
	data, err = slot.EncodeBlock(len(data), slot.Variable{Name: "cmdline", Value: bootargs.WithConsole(env["cmdline"], s.Console)})
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o644)
}

// writeESP writes the FAT file system in which UEFI looks for shim and GRUB. Its files have the date epoch.
func writeESP(path string, g grub.Images, epoch time.Time) (err error) {
	files := g.AllFiles()
	size := espSize(files)
	restore, err := disk.SetEpoch(epoch)
	if err != nil {
		return err
	}
	defer restore()
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := f.Truncate(size); err != nil {
		return err
	}
	fs, err := fat12.Create(file.New(f, false), size, 0, 512, "CAIRN_EFI", true)
	if err != nil {
		return err
	}
	if err := imagefile.WriteFile(fs, loader.CertificateFile, g.Certificate); err != nil { // first, so that shim's screen offers it
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := imagefile.WriteFile(fs, name, files[name]); err != nil {
			return err
		}
	}
	return nil
}

// espSize returns the size in bytes of a file system for files: whole MiB, with at least one to spare. shim and GRUB grow in updates.
func espSize(files map[string][]byte) int64 {
	var sum int64
	for _, data := range files {
		sum += int64(len(data))
	}
	return (sum>>20 + 2) << 20
}
