package image

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/grub"
	"github.com/cairn-os/cairn/pkg/build/initramfs"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/secureboot"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// keyWithCode starts the key of an entry that the named packages below pkg
// make: their sources belong to its inputs, and the versions of what they
// import.
func (b *Builder) keyWithCode(name string, packages ...string) (*cache.Key, error) {
	k := cache.NewKey(name + "-" + b.o.Target.Name)
	for _, p := range packages {
		if err := k.Tree(filepath.Join(b.o.Repo, "pkg", p)); err != nil {
			return nil, err
		}
	}
	return k, k.File(filepath.Join(b.o.Repo, "go.mod"))
}

// diskKey starts the key of a disk image.
func (b *Builder) diskKey(name string) (*cache.Key, error) {
	k, err := b.keyWithCode(name, "build/disk", "build/grub", "build/secureboot", "build/target",
		"boot/bootargs", "boot/bootloader", "boot/imagefile", "boot/live", "boot/loader", "boot/partition", "boot/slot", "../images")
	if err != nil {
		return nil, err
	}
	k.String(string(b.secureBoot.Certificate))
	return k, nil
}

// lock keeps other builds away: the go command leaves all programs of an
// architecture in one folder of the cache, and they must not change while
// images are made of them.
func (b *Builder) lock(ctx context.Context) (unlock func(), err error) {
	path := filepath.Join(b.cache.Dir(), "build-"+b.o.Target.Name+".lock")
	now, cancel := context.WithCancel(ctx)
	cancel() // tries once
	if unlock, err = cache.Lock(now, path); !errors.Is(err, context.Canceled) {
		return unlock, err
	}
	step := progress.FromContext(ctx).Start("wait for another build, which holds " + path)
	defer step.Done(&err)
	return cache.Lock(ctx, path)
}

// run calls build under the lock. If Debian's package lists change meanwhile, it starts again: the image and its manifest must
// not mix two states of the archive.
func (b *Builder) run(ctx context.Context, build func() (*Output, error)) (out *Output, err error) {
	unlock, err := b.lock(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	err = debian.WithSteadyLists(ctx, func() (err error) {
		out, err = build()
		return err
	}, b.archive, b.host)
	return out, err
}

// Image builds the disk image and all it consists of, and writes the outputs.
// compress adds disk.img.zst, which takes minutes and which a machine that
// runs here does not need.
func (b *Builder) Image(ctx context.Context, compress bool) (*Output, error) {
	return b.run(ctx, func() (*Output, error) { return b.image(ctx, compress) })
}

func (b *Builder) image(ctx context.Context, compress bool) (*Output, error) {
	recipe, err := disk.ReadRecipe(b.recipe(b.o.Target.Name, "disk.yaml"))
	if err != nil {
		return nil, err
	}
	p, err := b.parts(ctx, &recipe)
	if err != nil {
		return nil, err
	}
	recipe.Cmdline = strings.Join(append(slices.Clone(p.kernel.Arguments), recipe.Cmdline), " ")
	ramdisk, err := b.initramfs(ctx, recipe, p)
	if err != nil {
		return nil, err
	}
	out, err := b.output(p)
	if err != nil {
		return nil, err
	}
	if out.Disk, out.Boot, err = b.disk(ctx, recipe, p, ramdisk); err != nil {
		return nil, err
	}
	if compress {
		if out.Compressed, err = b.compress(ctx, out.Disk); err != nil {
			return nil, err
		}
	}
	if err := b.describe(ctx, p, ramdisk, out); err != nil {
		return nil, err
	}
	return out, out.save(b.Dir())
}

// Tree builds what a machine in namespaces runs. That needs no kernel and no disk, so a bare machine has it in a third
// of the time. The Output names nothing that boots.
func (b *Builder) Tree(ctx context.Context) (*Output, error) {
	return b.run(ctx, func() (*Output, error) {
		p, err := b.parts(ctx, nil)
		if err != nil {
			return nil, err
		}
		return b.output(p)
	})
}

// output names what p holds, and puts a kubectl into the output directory if the build machine can run it.
func (b *Builder) output(p *parts) (_ *Output, err error) {
	out := &Output{
		Target: b.o.Target, Tree: p.root.Tree, Root: p.root.Image, RootHash: p.root.RootHash, RootBlocks: p.root.Blocks,
		Hello: p.hello.Tar, HelloTag: p.hello.Tag, Release: p.release,
	}
	if err := os.MkdirAll(b.Dir(), 0o755); err != nil || b.o.Target != target.AMD64 {
		return out, err
	}
	if out.KubeCtl, err = filepath.Abs(filepath.Join(b.Dir(), "kubectl")); err != nil {
		return nil, err
	}
	return out, relink(p.programs.Files["usr/bin/cairn-tools"], out.KubeCtl)
}

// relink makes link a symbolic link to target, an existing file.
func relink(target, link string) error {
	target, err := filepath.Abs(target)
	if err != nil {
		return err
	}
	if err := os.Remove(link); err != nil && !os.IsNotExist(err) {
		return err
	}
	return os.Symlink(target, link)
}

func (b *Builder) initramfs(ctx context.Context, recipe disk.Recipe, p *parts) (string, error) {
	init := p.programs.Files["usr/sbin/init"]
	k, err := b.keyWithCode("initramfs", "build/initramfs")
	if err != nil {
		return "", err
	}
	if err := k.File(init); err != nil {
		return "", err
	}
	microcode := ""
	if names := recipe.Microcode.Packages; len(names) > 0 {
		if microcode, p.microcode, err = b.archive.Tree(ctx, names...); err != nil {
			return "", err
		}
	}
	updates := maps.Clone(recipe.Microcode.Files)
	if microcode != "" {
		maps.Copy(updates, p.drivers.Microcode)
	}
	k.String(microcode, fmt.Sprint(updates), p.drivers.Initramfs) // the trees are named by their inputs
	dir, err := b.cache.Get(ctx, k, func(ctx context.Context, dir string) error {
		f, err := os.Create(filepath.Join(dir, "initramfs.img"))
		if err != nil {
			return err
		}
		defer f.Close()
		unmatched, err := initramfs.Microcode(microcode, updates, f)
		if err != nil {
			return err
		}
		for _, pattern := range unmatched {
			progress.FromContext(ctx).Note("warning: disk.yaml: Debian has no microcode that matches " + pattern)
		}
		if err := initramfs.Build(init, p.drivers.Initramfs, f); err != nil {
			return err
		}
		return f.Close()
	})
	return filepath.Join(dir, "initramfs.img"), err
}

// recipe returns the path of a file below images/.
func (b *Builder) recipe(path ...string) string {
	return filepath.Join(b.o.Repo, "images", filepath.Join(path...))
}

// tools returns the tree of the programs that make a disk image.
func (b *Builder) tools(ctx context.Context) (string, error) {
	tree, _, err := b.host.Tree(ctx, slices.Concat(grub.ToolPackages, disk.ToolPackages)...)
	return tree, err
}

func (b *Builder) grubTrees(ctx context.Context) (trees grub.Trees, err error) {
	if trees.Tools, err = b.tools(ctx); err == nil {
		trees.Modules, _, err = b.archive.Tree(ctx, grub.Packages(b.o.Target)...)
	}
	return trees, err
}

// disk returns the disk image and the image of its boot partition.
func (b *Builder) disk(ctx context.Context, recipe disk.Recipe, p *parts, ramdisk string) (raw, boot string, err error) {
	t := b.o.Target
	trees, err := b.grubTrees(ctx)
	if err != nil {
		return "", "", err
	}
	spec := disk.Spec{
		Recipe: recipe, Kernel: p.kernel.Image, Initramfs: ramdisk,
		RootImage: p.root.Image, RootHash: p.root.RootHash, RootBlocks: p.root.Blocks,
		Version: b.o.Version, Epoch: time.Unix(p.release.BuildTime, 0), Tools: trees.Tools,
		Firmware: p.pi.firmware, DeviceTrees: p.pi.deviceTrees,
	}
	k, err := b.diskKey("disk")
	if err != nil {
		return "", "", err
	}
	// Paths in the cache are named by their inputs.
	k.String(b.o.Version, p.root.RootHash, fmt.Sprint(p.release.BuildTime), trees.Tools, trees.Modules, p.kernel.Image, ramdisk, recipe.Cmdline)
	dir, err := b.cache.Get(ctx, k, func(ctx context.Context, dir string) (err error) {
		defer progress.FromContext(ctx).Start("disk image: write").Done(&err)
		config, err := os.ReadFile(b.recipe("grub.cfg"))
		if err != nil {
			return err
		}
		if spec.GRUB, err = grub.Build(ctx, t, trees, config, b.secureBoot); err != nil {
			return err
		}
		if spec.Kernel, err = b.signedKernel(ctx, trees.Tools, spec.Kernel, dir); err != nil {
			return err
		}
		if err := disk.BootImage(ctx, spec, filepath.Join(dir, "boot.img")); err != nil {
			return err
		}
		return disk.Build(ctx, spec, filepath.Join(dir, "disk.img"))
	})
	return filepath.Join(dir, "disk.img"), filepath.Join(dir, "boot.img"), err
}

// signedKernel returns the path of a kernel that shim accepts. Debian has signed its own, and shim trusts Debian. Of another kernel for
// a PC it writes a signed copy into dir.
func (b *Builder) signedKernel(ctx context.Context, tools, path, dir string) (string, error) {
	kernel, err := os.ReadFile(path)
	if err != nil || b.o.Target != target.AMD64 || secureboot.Signed(kernel) {
		return path, err
	}
	if kernel, err = secureboot.Sign(ctx, tools, b.secureBoot, kernel); err != nil {
		return "", err
	}
	path = filepath.Join(dir, "vmlinuz")
	return path, os.WriteFile(path, kernel, 0o644)
}

// compress returns out/<target>/disk.img.zst, made from raw unless it is
// already.
func (b *Builder) compress(ctx context.Context, raw string) (string, error) {
	k, err := b.keyWithCode("disk-zst", "build/disk")
	if err != nil {
		return "", err
	}
	k.String(raw) // its directory is named by its inputs
	dir, err := b.cache.Get(ctx, k, func(ctx context.Context, dir string) error {
		return b.zstd(ctx, raw, filepath.Join(dir, "disk.img.zst"))
	})
	if err != nil {
		return "", err
	}
	to := filepath.Join(b.Dir(), "disk.img.zst")
	return to, disk.Copy(filepath.Join(dir, "disk.img.zst"), to)
}

func (b *Builder) zstd(ctx context.Context, in, out string) error {
	tools, err := b.tools(ctx)
	if err != nil {
		return err
	}
	return disk.Compress(ctx, tools, in, out)
}

// LargeSectors writes out/<target>/disk-4k.img.zst, the image for disks with sectors of 4096 bytes, and adds it to the summary.
func (b *Builder) LargeSectors(ctx context.Context, out *Output) error {
	raw := filepath.Join(b.Dir(), "disk-4k.img")
	if err := disk.Copy(out.Disk, raw); err != nil {
		return err
	}
	defer os.Remove(raw)
	if err := disk.ForLargeSectors(raw); err != nil {
		return err
	}
	out.Summary += "  for disks with sectors of 4096 bytes: " + raw + ".zst\n"
	return b.zstd(ctx, raw, raw+".zst")
}

// describe writes the summary and, of what is to be given away, the manifest.
func (b *Builder) describe(ctx context.Context, p *parts, ramdisk string, out *Output) error {
	m := Manifest{
		Info: p.release, Target: b.o.Target.Name, KernelPackages: p.kernel.Packages, DriverSets: p.drivers.Sets,
		Microcode: p.microcode, Firmware: p.pi.packages, Manifest: p.root.Manifest,
	}
	var text strings.Builder
	fmt.Fprintf(&text, "Cairn %s for %s: Kubernetes %s, Linux %s\n", p.release.Version, b.o.Target.Name, p.release.Kubernetes, p.release.Kernel)
	if sets := p.drivers.Sets; len(sets) > 0 {
		fmt.Fprintf(&text, "  driver sets: %s\n", strings.Join(sets, ", "))
	}
	if p.pi.untested {
		text.WriteString("  Raspberry Pi 5: untested, SD card only; see overlay/usr/share/doc/cairn/boards.md\n")
	}
	for _, f := range []struct {
		name, path string
		size       *int64
	}{
		{"kernel", p.kernel.Image, &m.Sizes.Kernel},
		{"initramfs", ramdisk, &m.Sizes.Initramfs},
		{"root file system with its hash tree", p.root.Image, &m.Sizes.Root},
		{"compressed disk image", out.Compressed, &m.Sizes.Compressed},
	} {
		if f.path == "" {
			continue
		}
		info, err := os.Stat(f.path)
		if err != nil {
			return err
		}
		*f.size = info.Size()
		fmt.Fprintf(&text, "  %-36s %8.1f MB  %s\n", f.name, float64(info.Size())/1e6, f.path)
	}
	out.Summary = text.String()
	if out.Compressed == "" {
		return nil // the manifest there, if any, belongs to the disk.img.zst there
	}
	if err := b.addEmbedded(ctx, &m); err != nil {
		return err
	}
	return m.write(filepath.Join(b.Dir(), ManifestFile))
}
