// Package install copies the running system to another disk of the machine.
//
// A disk that holds Cairn keeps its data and its seed. The system goes into the slot that does not boot, and one write of the
// slot state ends the installation: after a power cut the old system starts. Any other disk is erased, and gets a partition
// table, GRUB and an empty data partition first. After a power cut it says "installation incomplete". A disk of k3OS is erased,
// too, but gets its data back: see takeover.go.
//
// inspect.go finds out what a disk holds, and plan.go decides whether it may be erased.
package install

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/bootargs"
	"github.com/cairn-os/cairn/pkg/boot/bootentry"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/efi"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/smallfile"
)

// System is the running system, which installs itself.
type System struct {
	disk  string // that it runs from: "sdb"
	slot  slot.Slot
	root  string // the device of dm-verity below /
	table []partition.Partition
	seed  []byte // its config file; nil if it has none
	stamp string // tells this USB drive with this release and this seed from all others

	backup            bool   // its seed has a backup, which an erased disk gets with the rest of the seed
	asksForEncryption bool   // its seed or its kernel command line does
	recoveryKeys      bool   // its CAIRN_SYS has some, which an erased disk must not get
	takeovers         string // the folder for copies of k3OS's data
}

// Running returns the system that runs. It refuses one whose upgrade is on trial.
func Running() (*System, error) {
	line, err := cmdline.Read(cmdline.Path)
	if err != nil {
		return nil, err
	}
	name, _ := line.Get("cairn.slot")
	disk, err := blockdev.DiskUnder("/")
	if err != nil || name == "" {
		return nil, errors.New("this system was not started from a disk; write the image to a USB drive, and start the machine from that")
	}
	state, err := bootloader.New(bootloader.Dir{Path: layout.SystemMount}).Read()
	if err != nil {
		return nil, err
	}
	if state.Trial != slot.None {
		return nil, errors.New("an upgrade of this system is on trial; install when it has ended")
	}
	var root unix.Stat_t
	if err := unix.Stat("/", &root); err != nil {
		return nil, err
	}
	own, err := blockdev.ReadDisk(disk)
	if err != nil {
		return nil, err
	}
	s := &System{disk: disk, slot: slot.Slot(name), root: fmt.Sprintf("/dev/dm-%d", unix.Minor(root.Dev)), table: partition.Table(has(own, partition.BIOS))}
	s.takeovers, s.backup = takeoverDir, exists(filepath.Join(layout.SystemMount, partition.SeedBackup))
	if seeds := sources.Seeds(sources.SeedRoot("/")); len(seeds) > 0 {
		if s.seed, err = smallfile.Read(seeds[0], config.MaxSize); err != nil {
			return nil, err
		}
	}
	s.asksForEncryption = asksForEncryption(s.seed) || config.Salvage([]config.Source{config.CommandLine(line)}).Cairn.Encryption.Wanted()
	keys, _ := encryption.RecoveryKeysIn(layout.SystemMount) // Unlock reports files without one
	s.recoveryKeys = len(keys) > 0
	id, _ := os.ReadFile("/etc/machine-id") // without it two USB drives count as one
	if live.Is(disk) {                      // it has another at each start
		id = nil
	}
	hash, _ := line.Get("cairn.roothash")
	s.stamp = fmt.Sprintf("%x\n", sha256.Sum256(fmt.Append(id, hash, s.seed)))
	return s, nil
}

// HasSeed reports whether the system has a config file to pass on.
func (s *System) HasSeed() bool { return s.seed != nil }

// Options say how to install.
type Options struct {
	Erase      bool   // whatever the disk holds, also Cairn or k3OS
	Unattended bool   // nobody has confirmed this disk, so it must be blank or hold Cairn or k3OS
	Config     []byte // becomes seed/config.yaml; nil: the disk keeps its own, or gets the system's
	Key        []byte // of a disk that keeps encrypted data: see Unlock
	// Progress gets a line for each step, and every few seconds of a long one.
	Progress func(string)
}

// Install puts the system on d. It can be called again after any error.
func (s *System) Install(ctx context.Context, d Disk, o Options) (err error) {
	if err := s.Fits(d); err != nil {
		return err
	}
	action, err := s.Plan(d, o)
	if d.Encrypted = d.Encrypted && action == Keep; err == nil && d.Encrypted && o.Key == nil {
		err = fmt.Errorf("%s: %w", d.Path(), ErrNeedsKey)
	}
	if err != nil {
		return fmt.Errorf("nothing is changed: %w", err)
	}
	w, err := s.open(d, o.Progress)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	if action == TakeOver {
		if err := s.saveK3OS(ctx, d, o); err != nil {
			return fmt.Errorf("nothing is changed: %w", err)
		}
	}
	if s.backup && action == Keep && d.starts {
		o.Progress("warning: the disk keeps its data, and does not get the backup of this USB drive; --erase replaces the data by it")
	}
	if err := s.write(ctx, w, action, o); err != nil {
		return fmt.Errorf("installation incomplete: %w", err)
	}
	registerBootEntry(d, o.Progress)
	if action == TakeOver {
		return s.WipeCopy(d, o.Progress)
	}
	return nil
}

// registerBootEntry makes a PC's UEFI start d next. A failure is a warning, because most firmware finds the disk by itself.
func registerBootEntry(d Disk, progress func(string)) {
	if !bootentry.Wanted(d.Name) {
		return
	}
	place := efi.Next
	if d.Encrypted { // its key may be sealed to the way by which the firmware starts it now
		place = efi.Last
	}
	progress("add a boot entry to the firmware")
	if err := bootentry.Register(d.Name, place); err != nil {
		progress(fmt.Sprintf("warning: %v; if the disk does not start, see `cairnctl help install`", err))
	}
}

// write does all that changes the disk.
func (s *System) write(ctx context.Context, w *writer, action Action, o Options) (err error) {
	if action == Keep {
		err = w.repair()
	} else {
		err = w.erase(ctx)
	}
	if err == nil && action == TakeOver {
		err = w.carry(ctx, ".", s.copyOf(w.disk), "k3OS's data")
	}
	if err != nil {
		return err
	}
	if isNew := !w.disk.Encrypted && !w.holdsSystem(slot.A) && !w.holdsSystem(slot.B); isNew {
		if err := errors.Join(w.eraseDeleted(), s.bringImages(ctx, w, o)); err != nil {
			return err
		}
	}
	return withSystem(w.disk, 0, func(dir string) error { return s.fill(ctx, w, dir, o) })
}

// bringImages gives a new disk the container images in imagesDir.
func (s *System) bringImages(ctx context.Context, w *writer, o Options) error {
	archives, _ := os.ReadDir(imagesDir) // most systems have none
	switch {
	case len(archives) == 0:
		return nil
	case s.asksForEncryption || asksForEncryption(o.Config):
		return w.park(ctx)
	}
	return w.carry(ctx, strings.TrimPrefix(imagesDir, "/var"), imagesDir, "container images")
}

// imagesDir has the USB drive's container images that its seed has no room for.
const imagesDir = partition.DataImages

// fill writes seed and slot of a disk that has its partitions. Its CAIRN_SYS is mounted at dir.
func (s *System) fill(ctx context.Context, w *writer, dir string, o Options) error {
	// First of all: the seed may say cairn.install, which the installed system must not follow.
	marker := filepath.Join(dir, bootloader.Installed)
	if err := atomicfile.Write(marker, nil, 0o600); err != nil {
		return err
	}
	selector := bootloader.New(bootloader.Dir{Path: dir})
	state, err := selector.Repair(slot.A)
	if err == nil && state.Trial != slot.None {
		state, err = selector.RollBack()
	}
	if err != nil {
		return err
	}
	to := state.Confirmed
	if w.holdsSystem(to) {
		to = to.Other()
	}
	document := o.Config
	if document == nil && len(sources.Seeds(dir)) == 0 {
		document = s.seed
	}
	if document != nil && !w.disk.Encrypted {
		seed := filepath.Join(dir, "seed")
		if err := errors.Join(os.MkdirAll(seed, 0o700), atomicfile.Write(filepath.Join(seed, "config.yaml"), document, 0o600)); err != nil {
			return err
		}
		if err := prepareBoot(bootloader.Dir{Path: dir}, document, to != state.Confirmed); err != nil {
			return err
		}
	}
	if err := w.writeSlot(ctx, to); err != nil {
		return err
	}
	if w.disk.Encrypted {
		if err := s.sealSlot(ctx, w.disk, dir, to, o); err != nil {
			return err
		}
	}
	if to != state.Confirmed {
		if _, err := selector.Adopt(to); err != nil {
			return err
		}
	}
	return atomicfile.Write(marker, []byte(s.stamp), 0o600)
}

// prepareBoot has GRUB follow the kernel arguments and the serial console of a new seed, from the first boot on. A disk that keeps its
// data may have further config files, so there the seed counts only for what it names.
func prepareBoot(system bootloader.Dir, seed []byte, keepsData bool) error {
	settings := bootargs.Of(seed)
	files, err := bootargs.FirstBoot(settings)
	if err != nil {
		return err
	}
	if keepsData && len(settings.KernelArgs) == 0 {
		delete(files, bootargs.ArgumentsFile)
	}
	if keepsData && settings.SerialConsole == "" {
		delete(files, bootargs.ConsoleFile)
	}
	return system.Do(true, func() (err error) {
		for name, data := range files {
			err = errors.Join(err, system.Overwrite(name, data))
		}
		return err
	})
}

// Installed reports whether this very system has been installed on d, to the end.
func (s *System) Installed(d Disk) bool {
	return d.Holds == Cairn && withSystem(d, unix.MS_RDONLY, func(dir string) error {
		if stamp, _ := os.ReadFile(filepath.Join(dir, bootloader.Installed)); string(stamp) != s.stamp {
			return errors.New("another installation")
		}
		return nil
	}) == nil
}

// WithRoot mounts the root of d's confirmed slot read-only while use runs. It fails if d holds no Cairn that starts.
func (d Disk) WithRoot(use func(dir string) error) error {
	if !d.starts {
		return fmt.Errorf("%s holds no system of Cairn", d.Path())
	}
	name := partition.RootA
	if err := withSystem(d, unix.MS_RDONLY, func(dir string) error {
		state, err := bootloader.New(bootloader.Dir{Path: dir}).Read()
		if state.Confirmed == slot.B {
			name = partition.RootB
		}
		return err
	}); err != nil {
		return err
	}
	root, err := d.partition(name)
	if err != nil {
		return err
	}
	return withMounted(root.Path(), "erofs", unix.MS_RDONLY, use)
}

// Unfinished reports whether an installation on d was interrupted after it had written a seed that holds mark.
func (s *System) Unfinished(d Disk, mark string) bool {
	return d.Holds == Cairn && !d.starts && withSystem(d, unix.MS_RDONLY, func(dir string) error {
		if seed, _ := os.ReadFile(dir + "/seed/config.yaml"); !strings.Contains(string(seed), mark) {
			return errors.New("another seed")
		}
		return nil
	}) == nil
}

// MakeDataDisk erases d, and makes all of it the data partition of a machine that runs from memory. It has no partition table, so
// no firmware takes it for a system. o.Config becomes the machine's config file.
func (s *System) MakeDataDisk(ctx context.Context, d Disk, o Options) (err error) {
	w, err := s.open(d, o.Progress)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	content, err := os.MkdirTemp(layout.RunDir, "install-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(content)
	document := content + strings.TrimPrefix(sources.Owner, "/var")
	if err := errors.Join(os.MkdirAll(filepath.Dir(document), 0o755), os.WriteFile(document, o.Config, 0o600),
		w.put(make([]byte, mib), d.Size-mib), w.put(make([]byte, mib), 0)); err != nil {
		return err
	}
	return w.makeData(ctx, 0, "-L", partition.LiveData, "-d", content) // the boot grows it
}

// withSystem mounts the CAIRN_SYS of d while use runs.
func withSystem(d Disk, flags uintptr, use func(dir string) error) error {
	system, err := d.partition(partition.System)
	if err != nil {
		return err
	}
	// Without MS_DIRSYNC a file that was renamed on FAT is empty after a power cut, even if its directory was flushed.
	return withMounted(system.Path(), "vfat", flags|unix.MS_DIRSYNC, use)
}

// withMounted mounts a file system while use runs. Only root can reach it.
func withMounted(device, kind string, flags uintptr, use func(dir string) error) error {
	private, err := os.MkdirTemp(layout.RunDir, "install-")
	if err != nil {
		return err
	}
	defer os.Remove(private)
	m := mount.Mount{Source: device, Target: private + "/disk", Type: kind, Flags: flags | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC}
	defer os.Remove(m.Target)
	if err := m.Apply("/"); err != nil {
		return err
	}
	return errors.Join(use(m.Target), mount.Unmount(m.Target))
}
