// Package image builds a whole release of Cairn, from the sources to the disk image in out/<target>/. It rebuilds only
// what has changed.
package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/firmware"
	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/drivers"
	"github.com/cairn-os/cairn/pkg/build/kernel"
	"github.com/cairn-os/cairn/pkg/build/oci"
	"github.com/cairn-os/cairn/pkg/build/rootfs"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/machine/netboot"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
	"github.com/cairn-os/cairn/pkg/upgrade/signing"
)

// Options say what to build.
type Options struct {
	Repo    string        // root of the source tree; empty means the working directory
	Target  target.Target // the zero value means amd64
	Out     string        // where the outputs go; empty means "out"
	Version string        // released version; empty means the tree's own
	// Change is in what the build differs from the source tree.
	Change Change
	// Keys is the folder of the keys that sign releases of this image, whose
	// root metadata it carries; empty means the development keys of this user.
	Keys string
	// Bake are files as "docker save" writes them. Machines have their container images without a registry.
	Bake []string
	// Kernel says which kernel the image has; the zero value means Debian's.
	Kernel kernel.Kind
	// With names the driver sets of images/drivers.yaml that the image has besides the base set, or is drivers.All.
	With []string
}

// Change is in what a build differs from what the source tree says, so that the
// update between the two can be measured.
type Change struct {
	Programs binaries.Change
	Kernel   string // an older version of the kernel: one of kernel.Versions
}

// Builder holds what all steps of a build share.
type Builder struct {
	o       Options
	cache   *cache.Cache
	archive *debian.Archive // of the target
	host    *debian.Archive // of the build machine
	keys    *signing.Keys
	// secureBoot is the zero value for ARM.
	secureBoot signing.SecureBootKey
}

// New opens the cache and Debian's archive for a build.
func New(ctx context.Context, o Options) (*Builder, error) {
	o.Repo, o.Target, o.Out = cmp.Or(o.Repo, "."), cmp.Or(o.Target, target.AMD64), cmp.Or(o.Out, "out")
	o.Version = cmp.Or(o.Version, release.Version)
	if runtime.GOARCH != "amd64" {
		return nil, fmt.Errorf("images are built on amd64 machines; this one is %s", runtime.GOARCH)
	}
	if o.Kernel == kernel.Small && len(o.With) > 0 {
		return nil, errors.New("--with is for Debian's kernels: the small kernel has the drivers that kernel-config/ names, so add yours there")
	}
	c, err := cache.Open("")
	if err != nil {
		return nil, err
	}
	host, err := debian.Open(ctx, c, target.AMD64.Debian)
	if err != nil {
		return nil, err
	}
	archive, err := debian.Open(ctx, c, o.Target.Debian)
	if err != nil {
		return nil, err
	}
	keys, err := openKeys(ctx, o.Keys, c)
	if err != nil {
		return nil, err
	}
	b := &Builder{o: o, cache: c, archive: archive, host: host, keys: keys}
	if o.Target == target.AMD64 {
		if b.secureBoot, err = keys.SecureBoot(); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// Dir is where the target's outputs go.
func (b *Builder) Dir() string { return filepath.Join(b.o.Out, b.o.Target.Name) }

// Archive is Debian's archive for the target.
func (b *Builder) Archive() *debian.Archive { return b.archive }

func (b *Builder) programs() binaries.Options {
	o := binaries.Options{
		Repo: b.o.Repo, Target: b.o.Target, Cache: b.cache, Archive: b.archive, Version: b.o.Version, Change: b.o.Change.Programs,
	}
	if c := b.o.Change; c != (Change{}) {
		k := cache.NewKey("change")
		k.String(c.Programs.Kubernetes, c.Programs.File, c.Programs.Text, c.Kernel)
		o.Folder = b.o.Target.Name + "-changed-" + k.Sum()[:12]
	}
	return o
}

// StoreEnv is the environment in which the go command builds and tests the
// store.
func (b *Builder) StoreEnv(ctx context.Context) ([]string, error) {
	return binaries.StoreEnv(ctx, b.programs())
}

// parts are what a disk image, and a machine in namespaces, are made of.
type parts struct {
	root      *rootfs.Root
	kernel    kernel.Kernel // the zero value for a machine in namespaces
	drivers   drivers.Selection
	programs  *binaries.Set
	release   release.Info
	hello     oci.Image        // the demonstration's
	microcode []debian.Package // in the initramfs
	pi        raspberryPi
}

// parts builds the programs and the root's tree. With the recipe of a disk it also builds what a machine boots from: the
// kernel, the firmware and the root's file system image.
func (b *Builder) parts(ctx context.Context, recipe *disk.Recipe) (*parts, error) {
	boots := recipe != nil
	built, err := binaries.SourceTime(ctx, b.o.Repo)
	if err != nil {
		return nil, err
	}
	extra, err := b.o.baked()
	if err != nil {
		return nil, err
	}
	p := &parts{}
	if boots {
		if p.kernel, p.drivers, err = b.kernel(ctx); err != nil {
			return nil, err
		}
	}
	if p.programs, err = binaries.Build(ctx, b.programs()); err != nil {
		return nil, err
	}
	images := func(name string) (oci.Image, error) {
		return oci.Build(ctx, oci.Options{Repo: b.o.Repo, Name: name, Target: b.o.Target, Cache: b.cache, Archive: b.archive})
	}
	pause, err := images("pause")
	if err != nil {
		return nil, err
	}
	if p.hello, err = images("hello"); err != nil {
		return nil, err
	}
	anchor, err := b.anchor(ctx)
	if err != nil {
		return nil, err
	}
	crds, err := b.crds(ctx)
	if err != nil {
		return nil, err
	}
	extra["usr/share/cairn/traefik"] = crds
	extra["usr/share/cairn/images/pause.tar"] = pause.Tar
	extra[strings.TrimPrefix(release.AnchorPath, "/")] = anchor
	if boots {
		extra["usr/lib/modules/"+p.kernel.Version] = p.drivers.Root
		extra["boot/config-"+p.kernel.Version] = p.kernel.Config // where the checks of Cilium, Longhorn and others look
		if recipe.RaspberryPi != nil {
			if p.pi, err = b.raspberryPi(ctx, *recipe.RaspberryPi, p.kernel.DeviceTrees); err != nil {
				return nil, err
			}
			extra[strings.TrimPrefix(firmware.Dir, "/")] = p.pi.dir
		}
		if extra[strings.TrimPrefix(netboot.Blank, "/")], err = b.blankDisk(ctx, *recipe, p.pi); err != nil {
			return nil, err
		}
	}
	p.release = release.Info{Version: b.o.Version, Kubernetes: p.programs.Kubernetes, Kernel: p.kernel.Version, BuildTime: built.Unix(), DevelopmentKeys: b.o.Keys == ""}
	p.root, err = rootfs.Build(ctx, rootfs.Options{
		Repo: b.o.Repo, Target: b.o.Target, Cache: b.cache, Archive: b.archive, Programs: p.programs, Release: p.release,
		Extra: extra, Files: p.drivers.Firmware, TreeOnly: !boots,
	})
	return p, err
}

// kernel returns the kernel, and those of its modules that the image gets.
func (b *Builder) kernel(ctx context.Context) (kernel.Kernel, drivers.Selection, error) {
	recipe, err := drivers.ReadRecipe(b.recipe("drivers.yaml"))
	if err != nil {
		return kernel.Kernel{}, drivers.Selection{}, err
	}
	sets, err := recipe.Choose(b.o.With)
	if err != nil {
		return kernel.Kernel{}, drivers.Selection{}, fmt.Errorf("--with: %w", err)
	}
	k, err := kernel.Build(ctx, b.cache, b.kernelOptions())
	if err != nil || b.o.Kernel == kernel.Small {
		return k, drivers.Selection{Root: k.ModulesDir}, err
	}
	key, err := b.keyWithCode("drivers", "build/drivers", "linux/module")
	if err != nil {
		return k, drivers.Selection{}, err
	}
	selection, err := recipe.Select(ctx, b.cache, key, k, sets)
	return k, selection, err
}

func (b *Builder) kernelOptions() kernel.Options {
	return kernel.Options{
		Kind: b.o.Kernel, Target: b.o.Target, Version: b.o.Change.Kernel,
		Fragments: filepath.Join(b.o.Repo, "kernel-config"), Archive: b.archive, Host: b.host,
	}
}
