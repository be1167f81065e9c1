package kernel

import (
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// ownFlags are the compiler's flags for a module, by the kernel's ARCH. They are those of arch/ARCH/Makefile that shape the calling
// convention. Kbuild itself cannot run: Debian's needs a newer compiler and C library than a build machine may have.
var ownFlags = map[string]string{
	"": "-std=gnu11 -fms-extensions -O2 -w -nostdinc -fno-PIE -fno-common -fno-strict-aliasing -fno-stack-protector -fshort-wchar " +
		"-funsigned-char -D__KERNEL__ -DMODULE",
	"arm64": "-mgeneral-regs-only -mbranch-protection=pac-ret+bti -ffixed-x18 -fno-asynchronous-unwind-tables -fno-unwind-tables",
	"arm":   "-mabi=aapcs-linux -marm -march=armv7-a -msoft-float -funwind-tables -D__LINUX_ARM_ARCH__=7",
}

// moduleHead is what the kernel's modpost would add to a module. It takes the entries of the table of symbol versions.
const moduleHead = `#include <linux/module.h>
#define INCLUDE_VERMAGIC
#include <linux/vermagic.h>

MODULE_INFO(vermagic, VERMAGIC_STRING);
MODULE_INFO(name, KBUILD_MODNAME);
MODULE_INFO(depends, "");

struct module __this_module __section(".gnu.linkonce.this_module") = {
	.name = KBUILD_MODNAME, .init = init_module, .arch = MODULE_ARCH_INIT,
};

#ifdef CONFIG_MODVERSIONS
static const struct modversion_info versions[] __used __section("__versions") = {
%s};
#endif
`

// ownModules compiles Cairn's own modules, the C files in the target's family folder of o.Fragments, for one of Debian's kernels,
// and returns the paths of the *.ko files. The modules are not signed, so a kernel under Secure Boot would refuse them: PCs have none.
func ownModules(ctx context.Context, c *cache.Cache, o Options, k Kernel) ([]string, error) {
	if o.Target.Family == "" {
		return nil, nil
	}
	meta, err := findPackage(k.Packages, metapackage(o.Target)) // what it depends on may have other versions
	if err != nil {
		return nil, err
	}
	archive, release, version := o.Archive, k.Version, meta.Version
	abi, _, _ := strings.Cut(release, "-") // 6.12.122+deb13-arm64
	names := []string{"linux-headers-" + release, "linux-headers-" + abi + "-common"}
	pkgs, err := archive.Named(ctx, names[0]+"="+version, names[1]+"="+version)
	if err != nil {
		return nil, err
	}
	compiler, err := child.Output(exec.CommandContext(ctx, o.Target.CrossPrefix()+"gcc", "--version"))
	if err != nil {
		return nil, fmt.Errorf("%w (run ./build.sh deps all)", err)
	}
	sources := filepath.Join(o.Fragments, o.Target.Family)
	key := cache.NewKey("own-modules")
	key.String(pkgs[0].SHA256, pkgs[1].SHA256, compiler, ownFlags[""], ownFlags[o.Target.Kernel], moduleHead)
	if err := key.Tree(sources); err != nil {
		return nil, err
	}
	dir, err := c.Get(ctx, key, func(ctx context.Context, dir string) (err error) {
		defer progress.FromContext(ctx).Start("kernel: compile Cairn's own modules").Done(&err)
		debs, err := archive.Fetch(ctx, pkgs)
		if err != nil {
			return err
		}
		b := ownBuilder{target: o.Target, work: filepath.Join(dir, "work"), headers: "usr/src/" + names[0], common: "usr/src/" + names[1]}
		if err := errors.Join(os.CopyFS(b.work, os.DirFS(sources)), archive.Unpack(ctx, b.work, debs)); err != nil {
			return err
		}
		files, _ := filepath.Glob(filepath.Join(b.work, "*.c")) // the pattern is right
		for _, file := range files {
			if err := b.build(ctx, strings.TrimSuffix(filepath.Base(file), ".c")); err != nil {
				return err
			}
		}
		return os.RemoveAll(b.work)
	})
	if err != nil {
		return nil, err
	}
	return filepath.Glob(filepath.Join(dir, "*.ko"))
}

// ownBuilder compiles modules in the folder work. Its tools see only relative paths, so that none of the build machine ends up in a module.
type ownBuilder struct {
	target          target.Target
	work            string
	headers, common string // Debian's two folders of headers, below work
}

// build makes NAME.ko beside the folder work from NAME.c in it.
func (b ownBuilder) build(ctx context.Context, name string) error {
	if err := b.compile(ctx, name, name+".c"); err != nil {
		return err
	}
	symbols, err := undefined(filepath.Join(b.work, name+".o"))
	if err != nil {
		return err
	}
	exported, err := os.ReadFile(filepath.Join(b.work, b.headers, "Module.symvers"))
	if err != nil {
		return err
	}
	versions, err := symbolVersions(string(exported), symbols)
	if err != nil {
		return fmt.Errorf("module %s: %w", name, err)
	}
	if err := os.WriteFile(filepath.Join(b.work, name+".mod.c"), fmt.Appendf(nil, moduleHead, versions), 0o644); err != nil {
		return err
	}
	if err := b.compile(ctx, name, name+".mod.c"); err != nil {
		return err
	}
	script := filepath.Join(b.headers, "arch", b.target.Kernel, "module.lds")
	return b.run(ctx, "ld", "-r", "-z", "noexecstack", "-T", script, "-o", "../"+name+".ko", name+".o", name+".mod.o")
}

func (b ownBuilder) compile(ctx context.Context, module, file string) error {
	args := strings.Fields(ownFlags[""] + " " + ownFlags[b.target.Kernel])
	arch := "/arch/" + b.target.Kernel + "/include"
	for _, dir := range []string{arch, arch + "/generated", "/include", arch + "/uapi", arch + "/generated/uapi", "/include/uapi", "/include/generated/uapi"} {
		args = append(args, "-I"+b.common+dir, "-I"+b.headers+dir)
	}
	for _, first := range []string{"compiler-version.h", "kconfig.h", "compiler_types.h"} {
		args = append(args, "-include", b.common+"/include/linux/"+first)
	}
	quoted := `"` + module + `"`
	return b.run(ctx, "gcc", append(args, "-DKBUILD_MODNAME="+quoted, "-DKBUILD_BASENAME="+quoted, "-DKBUILD_MODFILE="+quoted, "-c", file)...)
}

func (b ownBuilder) run(ctx context.Context, tool string, args ...string) error {
	cmd := exec.CommandContext(ctx, b.target.CrossPrefix()+tool, args...)
	cmd.Dir = b.work
	_, err := child.Output(cmd)
	return err
}

// undefined returns the symbols that an object file needs from the kernel.
func undefined(object string) (names []string, err error) {
	f, err := elf.Open(object)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	symbols, err := f.Symbols()
	for _, s := range symbols {
		if s.Section == elf.SHN_UNDEF && s.Name != "" {
			names = append(names, s.Name)
		}
	}
	return names, err
}

// symbolVersions returns the entries of a module's table of versions, in C. exported is the kernel's Module.symvers. Each symbol must
// be in the kernel itself, because the module names no other that it depends on.
func symbolVersions(exported string, symbols []string) (string, error) {
	checksums := map[string]string{}
	for line := range strings.Lines(exported) {
		if fields := strings.Fields(line); len(fields) >= 3 && fields[2] == "vmlinux" { // checksum, symbol, its owner
			checksums[fields[1]] = fields[0]
		}
	}
	var table strings.Builder
	for _, name := range symbols {
		if checksums[name] == "" {
			return "", fmt.Errorf("the kernel does not export %s, or only a module of it does", name)
		}
		fmt.Fprintf(&table, "\t{%s, %q},\n", checksums[name], name)
	}
	if layout := checksums["module_layout"]; layout != "" { // a kernel that compares versions has it
		fmt.Fprintf(&table, "\t{%s, \"module_layout\"},\n", layout)
	}
	return table.String(), nil
}
