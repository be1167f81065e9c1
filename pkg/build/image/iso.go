package image

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/grub"
	"github.com/cairn-os/cairn/pkg/build/iso"
)

// ISO writes the CD of an image for amd64 to path. seed becomes its seed/config.yaml, unless it is nil.
func (b *Builder) ISO(ctx context.Context, built *Output, seed []byte, path string) (err error) {
	spec := iso.Spec{Disk: path + ".disk", Epoch: time.Unix(built.Release.BuildTime, 0)}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := disk.Copy(built.Disk, spec.Disk); err != nil {
		return err
	}
	defer os.Remove(spec.Disk)
	if seed != nil {
		if err := imagefile.Seed(spec.Disk, map[string][]byte{"config.yaml": seed}); err != nil {
			return err
		}
		if err := imagefile.PrepareBoot(spec.Disk, seed); err != nil { // for the disks that it installs
			return err
		}
		spec.Console = bootargs.Of(seed).SerialConsole
	}
	trees, err := b.grubTrees(ctx)
	if err != nil {
		return err
	}
	config, err := os.ReadFile(b.recipe("grub-cd.cfg"))
	if err != nil {
		return err
	}
	if spec.GRUB, err = grub.BuildCD(ctx, trees, config, b.secureBoot); err != nil {
		return err
	}
	if spec.Tools, _, err = b.host.Tree(ctx, iso.ToolPackages...); err != nil {
		return err
	}
	return iso.Build(ctx, spec, path)
}
