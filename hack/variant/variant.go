// Package variant makes another release from a built one without compiling anything. Tests upgrade machines to it. Some
// variants are broken on purpose, and machines must go back from them.
package variant

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/grub"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/rootfs"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Variant says in what a release differs from the built one.
type Variant struct {
	Version string
	// Edit changes the copy of the root tree at a path; nil changes nothing.
	Edit func(tree string) error
	// Kernel is the path of another kernel, for instance HangingKernel's; empty for the same.
	Kernel string
	// Cmdline is added to the kernel's command line.
	Cmdline string
	// OtherGRUB gives a PC's release a GRUB that prints OtherGRUBSays first. The development keys sign it.
	OtherGRUB bool
}

// Make makes the images of a variant of built in the folder dir. The Output names only what a release directory is made of.
func Make(ctx context.Context, built *image.Output, v Variant, dir string) (*image.Output, error) {
	c, err := cache.Open("")
	if err != nil {
		return nil, err
	}
	archive, err := debian.Open(ctx, c, "amd64")
	if err != nil {
		return nil, err
	}
	tree := filepath.Join(dir, "tree")
	if out, err := exec.CommandContext(ctx, "cp", "-a", "--reflink=auto", built.Tree, tree).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("variant %s: copy the root: %w: %s", v.Version, err, out)
	}
	info := built.Release
	info.Version = v.Version
	if err := v.edit(tree, info); err != nil {
		return nil, fmt.Errorf("variant %s: %w", v.Version, err)
	}
	selector, err := v.selector(ctx, c, archive, built, tree)
	if err != nil {
		return nil, fmt.Errorf("variant %s: %w", v.Version, err)
	}
	root, err := rootfs.Repack(ctx, c, archive, tree, dir)
	if err != nil {
		return nil, fmt.Errorf("variant %s: %w", v.Version, err)
	}
	boot, err := v.boot(ctx, built, selector, root, dir)
	if err != nil {
		return nil, fmt.Errorf("variant %s: %w", v.Version, err)
	}
	return &image.Output{Target: built.Target, Boot: boot, Tree: tree, Root: root.Image, RootHash: root.RootHash, RootBlocks: root.Blocks, Release: info}, nil
}

func (v Variant) edit(tree string, info release.Info) error {
	text, err := info.Encode()
	if err != nil {
		return err
	}
	if err := replace(filepath.Join(tree, release.Path), text); err != nil {
		return err
	}
	if v.Edit == nil {
		return nil
	}
	return v.Edit(tree)
}

// replace writes a file anew, because the one there may share its content with the cache's.
func replace(path string, data []byte) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	return os.WriteFile(path, data, info.Mode().Perm())
}

// boot makes the boot image from the files of the built one.
func (v Variant) boot(ctx context.Context, built *image.Output, selector grub.Images, root *rootfs.Root, dir string) (string, error) {
	files := map[string][]byte{}
	for _, name := range []string{"vmlinuz", "initramfs.img", "slot.env"} {
		data, err := imagefile.ReadFile(built.Disk, partition.BootA, name)
		if err != nil {
			return "", err
		}
		files[name] = data
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o644); err != nil {
			return "", err
		}
	}
	vars, err := slot.DecodeBlock(files["slot.env"])
	if err != nil {
		return "", err
	}
	fields := strings.Fields(vars["cmdline"])
	if len(fields) < 2 || !strings.HasPrefix(fields[0], "cairn.roothash=") || !strings.HasPrefix(fields[1], "cairn.rootblocks=") {
		return "", fmt.Errorf("command line %q: not that of a slot", vars["cmdline"])
	}
	s := disk.Spec{
		Recipe: disk.Recipe{Cmdline: strings.Join(append(fields[2:], strings.Fields(v.Cmdline)...), " ")},
		GRUB:   selector, Kernel: filepath.Join(dir, "vmlinuz"), Initramfs: filepath.Join(dir, "initramfs.img"),
		RootImage: root.Image, RootHash: root.RootHash, RootBlocks: root.Blocks, Version: v.Version, Epoch: time.Unix(built.Release.BuildTime, 0),
	}
	if v.Kernel != "" {
		s.Kernel = v.Kernel
	}
	path := filepath.Join(dir, "boot.img")
	return path, disk.BootImage(ctx, s, path)
}

// HangingKernel writes to path the kernel of built, changed so that it hangs with interrupts off at its first
// instruction, under BIOS and UEFI: a Variant with it must be ended by the watchdog that the boot selector arms.
func HangingKernel(built *image.Output, path string) error {
	kernel, err := imagefile.ReadFile(built.Disk, partition.BootA, "vmlinuz")
	if err != nil {
		return err
	}
	if err := hang(kernel); err != nil {
		return err
	}
	return os.WriteFile(path, kernel, 0o644)
}
