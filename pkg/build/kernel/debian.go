package kernel

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// unpackRecipe is part of the cache key; it grows when unpackDebian makes something else of the same packages.
const unpackRecipe = "1"

// metapackage depends on the packages of the newest kernel.
func metapackage(t target.Target) string { return "linux-image-" + t.KernelFlavor }

// fromDebian returns one of Debian's kernels, if it has the options or differs from them as debian.yaml allows.
func fromDebian(ctx context.Context, c *cache.Cache, o Options, options []Option) (Kernel, error) {
	needs, err := readNeeds(filepath.Join(o.Fragments, needsFile))
	if err != nil {
		return Kernel{}, err
	}
	wanted := withVersion(metapackage(o.Target), o.Version)
	if o.Kind == Backports && o.Version == "" {
		wanted += "/" + debian.Backports
	}
	// What is left out serves the maintainer scripts. Newer kernels ask for a newer linux-base than the release has.
	pkgs, err := o.Archive.Resolve(ctx, wanted, "kmod-", "initramfs-tools-", "linux-base=9999-")
	if err != nil {
		return Kernel{}, err
	}
	key := cache.NewKey("debian-kernel")
	key.String(unpackRecipe)
	for _, p := range pkgs {
		key.String(p.SHA256)
	}
	dir, err := c.Get(ctx, key, func(ctx context.Context, dir string) error { return unpackDebian(ctx, o.Archive, pkgs, dir) })
	if err != nil {
		return Kernel{}, err
	}
	k, err := open(dir, pkgs)
	if err != nil {
		return Kernel{}, err
	}
	config, err := os.ReadFile(k.Config)
	if err != nil {
		return Kernel{}, err
	}
	if k.Arguments, k.Outdated, err = needs.check(options, string(config), o.Target, o.Kind); err != nil {
		return Kernel{}, fmt.Errorf("version %s lacks what Cairn needs. If Cairn works without an option, add it to the differences in kernel-config/%s:\n%w", k.Version, needsFile, err)
	}
	k.Extra, err = ownModules(ctx, c, o, k)
	return k, err
}

// unpackDebian lays a kernel's packages out in dir as open expects it.
//
// It unpacks the modules, which keep their signatures. The root file system compresses them again, in a way that is
// quicker to read than xz, and that lets an upgrade download only what differs between two versions of a module.
func unpackDebian(ctx context.Context, archive *debian.Archive, pkgs []debian.Package, dir string) (err error) {
	debs, err := archive.Fetch(ctx, pkgs)
	if err != nil {
		return err
	}
	if err := archive.Unpack(ctx, dir, debs); err != nil {
		return err
	}
	defer progress.FromContext(ctx).Start("kernel: unpack and index the modules").Done(&err)
	modules, err := modulesDir(dir)
	if err != nil {
		return err
	}
	version := filepath.Base(modules)
	// Since Linux 6.19 the packages have these files beside the modules.
	for name, places := range map[string][]string{
		"vmlinuz": {filepath.Join(modules, "vmlinuz"), filepath.Join(dir, "boot/vmlinuz-"+version)},
		"config":  {filepath.Join(modules, "config"), filepath.Join(dir, "boot/config-"+version)},
		"dtbs":    {filepath.Join(modules, "dtb"), filepath.Join(dir, "usr/lib/linux-image-"+version)},
	} {
		i := slices.IndexFunc(places, exists)
		if i < 0 && name == "dtbs" {
			continue // a PC has no device tree
		}
		if i < 0 {
			return fmt.Errorf("the packages of Linux %s have no %s", version, name)
		}
		if err := os.Rename(places[i], filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if err := decompress(ctx, modules); err != nil {
		return err
	}
	return Depmod(ctx, dir, version)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// decompress replaces each file *.ko.xz below dir by its *.ko.
func decompress(ctx context.Context, dir string) error {
	var files []string
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".ko.xz") {
			files = append(files, path)
		}
		return err
	})
	var group errgroup.Group
	group.SetLimit(runtime.NumCPU())
	for some := range slices.Chunk(files, 200) {
		group.Go(func() error {
			_, err := child.Output(exec.CommandContext(ctx, "xz", append([]string{"--decompress"}, some...)...))
			return err
		})
	}
	return errors.Join(err, group.Wait())
}

// Depmod writes the indexes of the modules in root/lib/modules/version (depmod(8)), whatever the build machine's own
// configuration says.
func Depmod(ctx context.Context, root, version string) error {
	_, err := child.Output(exec.CommandContext(ctx, "depmod", "--config", os.DevNull, "--basedir", root, version))
	return err
}
