package variant

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/live/pack"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/grub"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/releasedir"
	"github.com/cairn-os/cairn/pkg/build/secureboot"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/machine/netboot"
)

// OtherGRUBSays is what the GRUB of a Variant with OtherGRUB prints.
const OtherGRUBSays = "another GRUB"

// selector returns the loader for the variant's slot. If that is not the built one, it also changes the blank disk in tree, from which
// machines renew theirs.
func (v Variant) selector(ctx context.Context, c *cache.Cache, archive *debian.Archive, built *image.Output, tree string) (grub.Images, error) {
	first, err := imagefile.ReadFile(built.Disk, partition.BootA, built.Target.EFI)
	if err != nil || built.Target != target.AMD64 {
		return grub.Images{EFI: first, EFIPath: built.Target.EFI}, err
	}
	i := grub.Images{Shim: first, EFIPath: loader.GRUBFile}
	if i.EFI, err = imagefile.ReadFile(built.Disk, partition.BootA, i.EFIPath); err != nil || !v.OtherGRUB {
		return i, err
	}
	if i.EFI, err = otherGRUB(ctx, c, archive, i.EFI); err != nil {
		return i, err
	}
	return i, replaceInBlank(filepath.Join(tree, netboot.Blank), i.EFI)
}

// otherGRUB turns the first comment of GRUB's configuration into a command of the same length, and signs the result.
func otherGRUB(ctx context.Context, c *cache.Cache, archive *debian.Archive, built []byte) ([]byte, error) {
	changed := bytes.Replace(built, []byte("# The boot selector."), []byte("echo "+OtherGRUBSays+"; #"), 1)
	if bytes.Equal(changed, built) {
		return nil, errors.New("the first line of images/grub.cfg has changed")
	}
	keys, _, err := releasedir.DevelopmentKeys(c)
	if err != nil {
		return nil, err
	}
	key, err := keys.SecureBoot()
	if err != nil {
		return nil, err
	}
	tools, _, err := archive.Tree(ctx, secureboot.ToolPackages...)
	if err != nil {
		return nil, err
	}
	return secureboot.Sign(ctx, tools, key, changed)
}

// replaceInBlank puts another GRUB on the blank disk at path.
func replaceInBlank(path string, program []byte) error {
	packed, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	pieces, err := pack.Read(bytes.NewReader(packed))
	if err != nil {
		return err
	}
	raw, err := os.CreateTemp("", "cairn-blank-")
	if err != nil {
		return err
	}
	defer os.Remove(raw.Name())
	defer raw.Close()
	for _, p := range pieces {
		if _, err := io.Copy(io.NewOffsetWriter(raw, p.Offset), p.Data); err != nil {
			return err
		}
	}
	if err := imagefile.Put(raw.Name(), partition.System, map[string][]byte{loader.GRUBFile: program}); err != nil {
		return err
	}
	if err := os.Remove(path); err != nil { // it may share its content with the cache's
		return err
	}
	return pack.File(path, raw.Name())
}
