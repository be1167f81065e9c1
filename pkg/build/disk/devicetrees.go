package disk

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/progress"
)

// DeviceTreesFile is the file of a slot's boot partition that holds its kernel's device trees. It is a SquashFS, in which
// images/grub.cfg finds a tree by its path, such as rockchip/rk3588-rock-5b.dtb, or by a link in the folder "model" that has the
// board's name. As a thousand plain files they would take 55 MB, which GRUB would check at each boot and netboot would send.
const DeviceTreesFile = "dtbs.img"

// DeviceTreePackages is what PackDeviceTrees needs in its tools.
var DeviceTreePackages = []string{"squashfs-tools"}

// PackDeviceTrees writes the content of DeviceTreesFile to the path out, from a kernel's folder of device trees. A board is known by
// the model that its tree names, which U-Boot tells GRUB. boards adds other names, each with the path of its tree.
func PackDeviceTrees(ctx context.Context, tools, trees string, boards map[string]string, out string) (err error) {
	defer progress.FromContext(ctx).Start("disk: pack the device trees").Done(&err)
	stage := out + ".files"
	defer os.RemoveAll(stage)
	from, models := os.DirFS(trees), map[string][]string{}
	err = fs.WalkDir(from, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".dtb") {
			return err
		}
		data, err := fs.ReadFile(from, name)
		model := treeModel(data)
		models[model] = append(models[model], name)
		to := filepath.Join(stage, name)
		return errors.Join(err, os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, data, 0o644))
	})
	if err := errors.Join(err, os.MkdirAll(filepath.Join(stage, "model"), 0o755)); err != nil {
		return err
	}
	links := treesByModel(models)
	maps.Copy(links, boards)
	for model, name := range links {
		if _, err := fs.Stat(from, name); err != nil {
			return fmt.Errorf("the kernel has no device tree for the %s: %w", model, err)
		}
		if err := os.Symlink("../"+name, filepath.Join(stage, "model", model)); err != nil {
			return err
		}
	}
	// Large blocks hold many trees, which differ little. GRUB unpacks only the block that it needs.
	// -noI leaves inodes and directories uncompressed: GRUB would unpack their blocks again for each name that it passes.
	cmd := debian.Command(ctx, tools, "usr/bin/mksquashfs", stage, out, "-quiet", "-no-progress", "-noappend", "-comp", "xz", "-b", "1M",
		"-noI", "-no-xattrs", "-no-exports", "-all-root", "-mkfs-time", "0", "-all-time", "0", "-action", "chmod(0755)@true")
	cmd.Env = slices.DeleteFunc(cmd.Env, func(v string) bool { return strings.HasPrefix(v, "SOURCE_DATE_EPOCH=") }) // it refuses both
	_, err = child.Output(cmd)
	return err
}

// treesByModel chooses one of the trees that name each model. If there are several, it takes the plain board, whose name begins the
// names of its variants. Otherwise it takes none, because a wrong tree can switch on wrong voltages.
func treesByModel(models map[string][]string) map[string]string {
	chosen := map[string]string{}
	for model, names := range models {
		plain := slices.MinFunc(names, func(a, b string) int { return len(a) - len(b) })
		isOtherBoard := func(name string) bool {
			return name != plain && !strings.HasPrefix(name, strings.TrimSuffix(plain, ".dtb")+"-")
		}
		isFileName := model != "" && !strings.Contains(model, "/")
		if isFileName && !slices.ContainsFunc(names, isOtherBoard) {
			chosen[model] = plain
		}
	}
	return chosen
}

// treeModel returns the property "model" of a device tree's root, or "". The format is that of the Devicetree Specification 0.4,
// chapter 5: a node's properties come before its children.
func treeModel(tree []byte) string {
	const structure, names, property = 8, 12, 3 // two fields of the header, and a token
	size := uint64(len(tree))
	word := func(at uint64) uint64 {
		if at+4 > size {
			return 0
		}
		return uint64(binary.BigEndian.Uint32(tree[at:]))
	}
	text := func(at uint64) string {
		s, _, _ := bytes.Cut(tree[min(at, size):], []byte{0})
		return string(s)
	}
	// The root begins with a token and its empty name. A property has a token, its length, where its name is, and its value.
	for at := word(structure) + 8; word(at) == property; at += 12 + (word(at+4)+3)&^3 {
		if text(word(names)+word(at+8)) == "model" {
			return text(at + 12)
		}
	}
	return ""
}
