package image

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/live/pack"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/grub"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/machine/netboot"
)

// blankDisk returns the file netboot.Blank: a disk without slot a, as an initramfs.
// It is the same in every release with this GRUB and firmware.
func (b *Builder) blankDisk(ctx context.Context, recipe disk.Recipe, pi raspberryPi) (string, error) {
	trees, err := b.grubTrees(ctx)
	if err != nil {
		return "", err
	}
	k, err := b.diskKey("blank-disk")
	if err != nil {
		return "", err
	}
	k.String(trees.Tools, trees.Modules, pi.dir)
	dir, err := b.cache.Get(ctx, k, func(ctx context.Context, dir string) error {
		config, err := os.ReadFile(b.recipe("grub.cfg"))
		if err != nil {
			return err
		}
		spec := disk.Spec{Recipe: recipe, Firmware: pi.firmware, Tools: trees.Tools, Epoch: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
		if spec.GRUB, err = grub.Build(ctx, b.o.Target, trees, config, b.secureBoot); err != nil {
			return err
		}
		raw := filepath.Join(dir, "disk.img")
		defer os.Remove(raw)
		if err := disk.Build(ctx, spec, raw); err != nil {
			return err
		}
		return pack.File(filepath.Join(dir, "blank.img"), raw)
	})
	return filepath.Join(dir, "blank.img"), err
}

// Netboot fills dir with what a PXE server needs to start an image. The kernel gets further arguments.
func (b *Builder) Netboot(built *Output, arguments, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	files := map[string][]byte{}
	var err error
	for _, name := range []string{netboot.Kernel, netboot.Initramfs, "slot.env"} {
		if files[name], err = imagefile.ReadFile(built.Disk, partition.BootA, name); err != nil {
			return err
		}
	}
	own, err := netboot.LiveArguments(files["slot.env"])
	if err != nil {
		return err
	}
	delete(files, "slot.env")
	console := config.Salvage([]config.Source{config.CommandLine(cmdline.Parse(arguments))}).Cairn.SerialConsole
	files[netboot.ScriptFile] = []byte(netboot.Script(bootargs.WithConsole(own, console) + " " + arguments))
	loaders, _ := filepath.Glob(filepath.Join(built.Tree, netboot.LoaderDir, "*")) // the pattern is right
	for _, path := range loaders {
		if files[filepath.Base(path)], err = os.ReadFile(path); err != nil {
			return err
		}
	}
	for name, data := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), data, 0o644))
	}
	return errors.Join(err, pack.File(filepath.Join(dir, netboot.Live), built.Disk))
}
