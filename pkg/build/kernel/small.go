package kernel

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/target"
)

const (
	// sourcePackage holds usr/src/linux-source-6.12.tar.xz.
	sourcePackage = "linux-source-6.12"
	// recipe is part of the cache key; it grows when this package builds
	// differently from the same inputs.
	recipe = "1"
)

// compileSmall compiles a kernel with nothing but the options, from Debian's patched source. The same source, options
// and compiler give the same bytes.
func compileSmall(ctx context.Context, archive *debian.Archive, c *cache.Cache, o Options, options []Option) (Kernel, error) {
	// The source package depends on binutils and xz for people who build by
	// hand; here the build machine's own serve.
	tree, pkgs, err := archive.Tree(ctx, withVersion(sourcePackage, o.Version), "binutils-", "xz-utils-")
	if err != nil {
		return Kernel{}, err
	}
	source, err := findPackage(pkgs, sourcePackage)
	if err != nil {
		return Kernel{}, err
	}
	tools, err := toolVersions(ctx, o.Target)
	if err != nil {
		return Kernel{}, err
	}
	key := cache.NewKey("kernel")
	key.String(recipe, o.Target.Name, source.SHA256, merged(options))
	key.String(tools...)
	modules := ""
	if o.Target.Family != "" {
		modules = filepath.Join(o.Fragments, o.Target.Family)
		if err := key.Tree(modules); err != nil {
			return Kernel{}, err
		}
	}
	dir, err := c.Get(ctx, key, func(ctx context.Context, dir string) error {
		b := builder{target: o.Target, options: options, modules: modules, out: dir, src: filepath.Join(dir, "src")}
		return b.build(ctx, filepath.Join(tree, "usr/src", sourcePackage+".tar.xz"))
	})
	if err != nil {
		return Kernel{}, err
	}
	k, err := open(dir, []debian.Package{source})
	if err != nil {
		return Kernel{}, err
	}
	config, err := os.ReadFile(k.Config)
	for _, c := range changes(options, string(config)) {
		k.Outdated = append(k.Outdated, c.String())
	}
	return k, err
}

func findPackage(pkgs []debian.Package, name string) (debian.Package, error) {
	for _, p := range pkgs {
		if p.Name == name {
			return p, nil
		}
	}
	return debian.Package{}, fmt.Errorf("the archive resolves %s without itself", name)
}

// toolVersions names the programs of the build machine that shape the output.
func toolVersions(ctx context.Context, t target.Target) ([]string, error) {
	var versions []string
	for _, tool := range []string{t.CrossPrefix() + "gcc", t.CrossPrefix() + "ld", "zstd", "depmod"} {
		out, err := exec.CommandContext(ctx, tool, "--version").Output()
		if err != nil {
			return nil, fmt.Errorf("ask for the version of %s: %w", tool, err)
		}
		first, _, _ := strings.Cut(string(out), "\n")
		versions = append(versions, first)
	}
	return versions, nil
}

// builder is one build of a kernel into the directory out.
type builder struct {
	target  target.Target
	options []Option
	modules string // the folder with Cairn's own modules and their Kbuild file; empty for none
	out     string
	src     string
	built   time.Time // the source's own date: the only time in the output
}

func (b *builder) build(ctx context.Context, tarball string) (err error) {
	if err := b.unpack(ctx, tarball); err != nil {
		return err
	}
	if err := b.addModules(); err != nil {
		return err
	}
	if err := b.configure(ctx); err != nil {
		return err
	}
	if err := b.compile(ctx); err != nil {
		return err
	}
	if err := b.install(ctx); err != nil {
		return err
	}
	return os.RemoveAll(b.src)
}

func (b *builder) unpack(ctx context.Context, tarball string) (err error) {
	step := progress.FromContext(ctx).Start("kernel: unpack the source")
	defer step.Done(&err)
	if err := os.Mkdir(b.src, 0o755); err != nil {
		return err
	}
	out, err := exec.CommandContext(ctx, "tar", "-C", b.src, "--strip-components=1", "-xJf", tarball).CombinedOutput()
	if err != nil {
		return fmt.Errorf("unpack %s: %w\n%s", tarball, err, out)
	}
	info, err := os.Stat(filepath.Join(b.src, "Makefile"))
	if err != nil {
		return err
	}
	b.built = info.ModTime().UTC()
	return nil
}

// addModules makes b.modules a folder of the kernel's drivers.
func (b *builder) addModules() error {
	if b.modules == "" {
		return nil
	}
	makefile, err := os.OpenFile(filepath.Join(b.src, "drivers/Makefile"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = makefile.WriteString("obj-m += cairn/\n")
	return errors.Join(err, makefile.Close(), os.CopyFS(filepath.Join(b.src, "drivers/cairn"), os.DirFS(b.modules)))
}

// configure makes .config from nothing but the options, and insists that
// kconfig lost none of them.
func (b *builder) configure(ctx context.Context) (err error) {
	step := progress.FromContext(ctx).Start(fmt.Sprintf("kernel: configure %d options", len(b.options)))
	defer step.Done(&err)
	fragments := filepath.Join(b.out, "fragments")
	if err := os.WriteFile(fragments, []byte(merged(b.options)), 0o644); err != nil {
		return err
	}
	for _, goal := range []string{"KCONFIG_ALLCONFIG=" + fragments + " allnoconfig", "olddefconfig"} {
		if err := b.make(ctx, nil, strings.Fields(goal)...); err != nil {
			return err
		}
	}
	config, err := os.ReadFile(filepath.Join(b.src, ".config"))
	if err != nil {
		return err
	}
	if err := lost(changes(b.options, string(config)), os.DirFS(b.src)); err != nil {
		return fmt.Errorf("kconfig does not keep the fragments:\n%w", err)
	}
	return os.WriteFile(filepath.Join(b.out, "config"), config, 0o644)
}

func (b *builder) compile(ctx context.Context) (err error) {
	step := progress.FromContext(ctx).Start("kernel: compile")
	defer step.Done(&err)
	objects := 0
	return b.make(ctx, func(line string) {
		// "  CC [M]  drivers/net/veth.o"
		fields := strings.Fields(line)
		if len(fields) >= 2 && (fields[0] == "CC" || fields[0] == "AS") {
			objects++
			step.Update(fmt.Sprintf("%d objects, %s", objects, fields[len(fields)-1]))
		}
	}, fmt.Sprintf("-j%d", runtime.NumCPU()), filepath.Base(b.target.KernelImage), "modules")
}

func (b *builder) install(ctx context.Context) (err error) {
	step := progress.FromContext(ctx).Start("kernel: install modules")
	defer step.Done(&err)
	err = b.make(ctx, nil, "INSTALL_MOD_PATH="+b.out, "INSTALL_MOD_STRIP=1", "modules_install")
	if err != nil {
		return err
	}
	if b.target != target.AMD64 {
		if err := b.make(ctx, nil, "INSTALL_DTBS_PATH="+filepath.Join(b.out, "dtbs"), "dtbs", "dtbs_install"); err != nil {
			return err
		}
	}
	links, err := filepath.Glob(filepath.Join(b.out, "lib/modules/*/build"))
	if err != nil {
		return err
	}
	for _, link := range links {
		if err := os.Remove(link); err != nil {
			return err
		}
	}
	return os.Rename(filepath.Join(b.src, b.target.KernelImage), filepath.Join(b.out, "vmlinuz"))
}

// make runs the kernel's makefiles with an environment in which nothing
// depends on the machine, the user or the time. Each line of output goes to
// onLine, which may be nil.
func (b *builder) make(ctx context.Context, onLine func(string), args ...string) error {
	cmd := exec.CommandContext(ctx, "make", append([]string{"-C", b.src, "--no-print-directory", "ARCH=" + b.target.Kernel}, args...)...)
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH") + ":/usr/sbin:/sbin", // depmod
		"HOME=/nonexistent",
		"CROSS_COMPILE=" + b.target.CrossPrefix(),
		"LC_ALL=C",
		"KBUILD_BUILD_TIMESTAMP=" + b.built.Format(time.UnixDate),
		"KBUILD_BUILD_VERSION=1",
		"KBUILD_BUILD_USER=cairn",
		"KBUILD_BUILD_HOST=cairn",
	}
	var out lines
	out.on = onLine
	cmd.Stdout, cmd.Stderr = &out, &out
	child.Bind(cmd)
	if err := cmd.Run(); err != nil {
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), err)
		}
		return fmt.Errorf("make %s: %w\n%s", strings.Join(args, " "), err, out.tail())
	}
	return nil
}
