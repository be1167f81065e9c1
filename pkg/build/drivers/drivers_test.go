package drivers

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/initramfs"
	"github.com/cairn-os/cairn/pkg/build/kernel"
	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/linux/module"
)

func recipeOf(t *testing.T, text string) (*Recipe, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "drivers.yaml")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return ReadRecipe(path)
}

const sample = `
sets:
  base: {modules: [drivers/scsi/sd_*, drivers/watchdog, fs/ext4]}
  servers: {modules: [drivers/scsi]}
  other: {modules: ["*"]}
never: [drivers/watchdog/mei_wdt]
load: [overlay]
initramfs: {load: [erofs, built_in], watchdog: [drivers/watchdog], devices: [drivers/scsi]}
`

func TestPlan(t *testing.T) {
	r, err := recipeOf(t, sample)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	err = errors.Join(
		os.WriteFile(filepath.Join(dir, "modules.dep"), []byte(`kernel/drivers/scsi/sd_mod.ko: kernel/drivers/scsi/scsi_mod.ko
kernel/drivers/scsi/scsi_mod.ko:
kernel/drivers/scsi/megaraid/megaraid_sas.ko: kernel/drivers/scsi/scsi_mod.ko
kernel/drivers/watchdog/iTCO_wdt.ko:
kernel/drivers/watchdog/mei_wdt.ko:
kernel/fs/ext4/ext4.ko:
kernel/fs/erofs/erofs.ko:
kernel/fs/overlayfs/overlay.ko:
kernel/crypto/crc32c-generic.ko:
kernel/net/dccp/dccp.ko:
`), 0o644),
		os.WriteFile(filepath.Join(dir, "modules.softdep"), []byte("softdep ext4 pre: crc32c\n"), 0o644),
		os.WriteFile(filepath.Join(dir, "modules.alias"), []byte("alias crc32c crc32c_generic\n"), 0o644))
	if err != nil {
		t.Fatal(err)
	}
	index, err := module.ReadIndex(dir)
	if err != nil {
		t.Fatal(err)
	}
	for with, want := range map[string][3]string{ // root, initramfs, omitted
		"":        {"crc32c_generic erofs ext4 iTCO_wdt overlay scsi_mod sd_mod", "erofs iTCO_wdt scsi_mod sd_mod", "dccp megaraid_sas"},
		"servers": {"crc32c_generic erofs ext4 iTCO_wdt megaraid_sas overlay scsi_mod sd_mod", "erofs iTCO_wdt megaraid_sas scsi_mod sd_mod", "dccp"},
		"all":     {"crc32c_generic dccp erofs ext4 iTCO_wdt megaraid_sas overlay scsi_mod sd_mod", "erofs iTCO_wdt megaraid_sas scsi_mod sd_mod", ""},
	} {
		sets, err := r.Choose(strings.Fields(with))
		if err != nil {
			t.Fatal(err)
		}
		p, err := r.plan(index, sets)
		got := [3]string{strings.Join(p.root, " "), strings.Join(p.initramfs, " "), strings.Join(p.omitted, " ")}
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("--with %s: %v (-want +got):\n%s", with, err, diff)
		}
	}
	if _, err := r.Choose([]string{"all", "grafics"}); err == nil || !strings.Contains(err.Error(), `"grafics"; choose from base, other, servers, or all`) {
		t.Errorf("Choose(grafics) = %v; want the names of the sets", err)
	}
	delete(r.Sets, "other")
	if _, err := r.plan(index, []string{Base}); err == nil {
		t.Error("a module that is in no set was accepted")
	}
}

func TestOmittedFirmware(t *testing.T) {
	r, err := recipeOf(t, "sets: {wifi: {firmware_for: [absent, iwlwifi]}}")
	if err != nil {
		t.Fatal(err)
	}
	for set, want := range map[string]string{Base: "iwlwifi wifi\n", "wifi": ""} {
		if got, _ := r.omittedFirmware([]string{set}, []string{"iwlwifi"}); got != want {
			t.Errorf("omittedFirmware(%s) = %q; want %q", set, got, want)
		}
	}
}

func TestReadRecipeRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"sets: {a: {modules: [fs]}, b: {modules: [fs]}}": "fs is in the sets a and b",
		"sets: {a: {modules: ['fs/[']}}":                 "syntax error",
		"sets: {a: {drivers: [fs]}}":                     "field drivers not found",
	} {
		if _, err := recipeOf(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; want %q", text, err, want)
		}
	}
}

// TestRealRecipe checks all of Debian's kernels against kernel-config, and finds what is misspelt in images/drivers.yaml:
// a pattern or a name that fits no module of any of them.
func TestRealRecipe(t *testing.T) {
	lane.Long(t, 4, lane.Unit)
	r, err := ReadRecipe("../../../images/drivers.yaml")
	if err != nil {
		t.Fatal(err)
	}
	c, err := cache.Open("")
	if err != nil {
		t.Fatal(err)
	}
	patterns, names := r.patterns(), slices.Concat(r.Load, r.Initramfs.Load)
	for _, o := range []kernel.Options{
		{Target: target.AMD64}, {Target: target.ARM64}, {Target: target.ARMv7},
		{Target: target.AMD64, Kind: kernel.Backports}, {Target: target.ARM64, Kind: kernel.Backports}, {Target: target.ARMv7, Kind: kernel.Backports},
	} {
		o.Fragments = "../../../kernel-config"
		var hostErr error
		o.Archive, err = debian.Open(t.Context(), c, o.Target.Debian)
		if o.Host, hostErr = debian.Open(t.Context(), c, target.AMD64.Debian); err != nil || hostErr != nil {
			t.Fatal(errors.Join(err, hostErr))
		}
		k, err := kernel.Build(t.Context(), c, o)
		if err != nil {
			t.Error(err)
			continue
		}
		for _, line := range k.Outdated {
			t.Errorf("Linux %s: %s", k.Version, line)
		}
		index, err := module.ReadIndex(k.ModulesDir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range index.Names() {
			patterns = slices.DeleteFunc(patterns, func(p string) bool { return Patterns{p}.longest(index.Path(name)) > 0 })
			names = slices.DeleteFunc(names, func(n string) bool { return n == name })
		}
	}
	if unused := slices.Concat(patterns, names); len(unused) > 0 {
		t.Errorf("no kernel has a module for %v", unused)
	}
	checkMicrocode(t, c)
}

// checkMicrocode finds the patterns of images/amd64/disk.yaml that fit no file. A build only warns of them.
func checkMicrocode(t *testing.T, c *cache.Cache) {
	t.Helper()
	recipe, err := disk.ReadRecipe("../../../images/amd64/disk.yaml")
	if err != nil {
		t.Fatal(err)
	}
	archive, err := debian.Open(t.Context(), c, target.AMD64.Debian)
	if err != nil {
		t.Fatal(err)
	}
	tree, _, err := archive.Tree(t.Context(), recipe.Microcode.Packages...)
	if err != nil {
		t.Fatal(err)
	}
	if unmatched, err := initramfs.Microcode(tree, recipe.Microcode.Files, io.Discard); err != nil || len(unmatched) > 0 {
		t.Errorf("no microcode matches %v: %v", unmatched, err)
	}
}
