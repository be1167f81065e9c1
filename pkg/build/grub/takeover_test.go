package grub_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/boot/imagefile"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/build/disk"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/initramfs"
	"github.com/cairn-os/cairn/pkg/linux/module"
	"github.com/cairn-os/cairn/pkg/linux/watchdog/recipe"
)

// TestMain is the first program of TestTakeover's machines as well, which have this file for their /init.
func TestMain(m *testing.M) {
	if os.Getpid() == 1 && os.Args[0] == "/init" {
		err := live()
		for {
			fmt.Println("test:", err)
			time.Sleep(time.Minute)
		}
	}
	os.Exit(m.Run())
}

// live says how the machine's watchdog is armed, and then only that it lives: it never touches the watchdog.
func live() error {
	if err := errors.Join(unix.Mount("proc", "/proc", "proc", 0, ""), unix.Mount("sys", "/sys", "sysfs", 0, "")); err != nil {
		return err
	}
	loader, err := module.Open("/")
	if err != nil {
		return err
	}
	if err := loader.Coldplug(module.WatchdogAliasFile); err != nil {
		return err
	}
	r, err := recipe.Find("/")
	if err != nil {
		return err
	}
	fmt.Printf("recipe: %s end\n", r)
	for begin := time.Now(); ; time.Sleep(time.Second) {
		fmt.Printf("alive for %d s\n", int(time.Since(begin).Seconds()))
	}
}

// TestTakeover holds that a kernel which does not hang takes over what the boot selector armed by the recipe that the
// same kernel gave before: the machine lives on though no program feeds the watchdog.
func TestTakeover(t *testing.T) {
	lane.Long(t, 1, lane.VM)
	built, err := image.Load(os.Getenv("CAIRN_IMAGES"))
	if err != nil {
		t.Fatal(err)
	}
	kernel, err := imagefile.ReadFile(built.Disk, partition.BootA, "vmlinuz")
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	withModules, err := imagefile.ReadFile(built.Disk, partition.BootA, "initramfs.img")
	if err != nil {
		t.Fatal(err)
	}
	ramdisk := bytes.NewBuffer(withModules) // the /init of a later archive wins
	if err := initramfs.Build(self, "", ramdisk); err != nil {
		t.Fatal(err)
	}
	base := baseOf(t, kernel, ramdisk.Bytes())
	for _, tt := range []struct {
		name    string
		config  vm.Config
		shorter *strings.Replacer // makes 2 minutes half of one
	}{
		{"iTCO_wdt", vm.Config{Args: []string{"-global", "ICH9-LPC.noreboot=off"}}, strings.NewReplacer("0xc8/0x3ff", "0x32/0x3ff", "=c8", "=32")},
		{"i6300ESB", vm.Config{Args: []string{"-device", "i6300esb"}}, strings.NewReplacer("0xea60", "0x3a98")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.config.Disk = filepath.Join(t.TempDir(), "disk.img")
			tt.config.MemoryMiB, tt.config.CPUs, tt.config.NoReboot = 512, 1, true
			if err := errors.Join(disk.Copy(base, tt.config.Disk), put(partition.System, disk.StateFiles[1], []byte(block(confirmedA)))(tt.config.Disk)); err != nil {
				t.Fatal(err)
			}
			found := hears(t, tt.config, `recipe: (.*) end`)
			t.Logf("%s", found)
			steps := tt.shorter.Replace(found)
			if steps == found {
				t.Fatal("the time is not where it should be")
			}
			if err := errors.Join(describe(tt.config.Disk, steps), put(partition.System, disk.StateFiles[1], []byte(block(trialB)))(tt.config.Disk)); err != nil {
				t.Fatal(err)
			}
			hears(t, tt.config, `(the watchdog is armed)`, `alive for ([789]\d) s`)
		})
	}
}

// hears starts a machine, waits until its console has said all patterns, and returns the last one's group.
func hears(t *testing.T, c vm.Config, patterns ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	m, err := vm.Start(ctx, c)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Kill()
	said := vm.Match{}
	for _, p := range patterns {
		if said, err = m.WaitConsole(ctx, regexp.MustCompile(p)); err != nil {
			t.Fatalf("%v; console:\n%s", err, m.Transcript())
		}
	}
	return said.Groups[0]
}
