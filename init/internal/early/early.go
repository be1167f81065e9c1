// Package early is init's first stage, which runs in the initramfs: it loads drivers, finds the boot disk, opens the
// slot's root file system through dm-verity, and starts the system stage on it.
package early

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/cairn-os/cairn/init/internal/bootdisk"
	"github.com/cairn-os/cairn/init/internal/bootlog"
	"github.com/cairn-os/cairn/init/internal/emergency"
	"github.com/cairn-os/cairn/init/internal/entry"
	"github.com/cairn-os/cairn/init/internal/feeder"
	"github.com/cairn-os/cairn/init/internal/trial"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/kmsg"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/uptime"
	"github.com/cairn-os/cairn/pkg/linux/verity"
	"github.com/cairn-os/cairn/pkg/linux/watchdog/recipe"
	"golang.org/x/sys/unix"
)

// Init is the program of the system stage on the real root.
const Init = "/usr/sbin/init"

const (
	newRoot      = "/root-new"
	systemMount  = "/sys-boot" // where CAIRN_SYS is mounted while it is in use
	verityName   = "cairn-root"
	diskTimeout  = 60 * time.Second // slow USB bridges take up to 30 s
	trialTimeout = 45 * time.Second // for one read and one write of package trial
	readTimeout  = 3 * time.Minute  // the kernel repeats a command to a failing disk for minutes
)

// Mounts are the file systems that this stage needs. The system stage takes them over.
func Mounts() []mount.Mount {
	const safe = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
	return []mount.Mount{
		{Source: "devtmpfs", Target: "/dev", Type: "devtmpfs", Flags: unix.MS_NOSUID, Data: "mode=0755"},
		{Source: "proc", Target: "/proc", Type: "proc", Flags: safe},
		{Source: "sysfs", Target: "/sys", Type: "sysfs", Flags: safe},
		{Source: "tmpfs", Target: "/run", Type: "tmpfs", Flags: unix.MS_NOSUID | unix.MS_NODEV, Data: "mode=0755"},
	}
}

// stage holds what the phases hand on to each other.
type stage struct {
	log     *log.Logger
	drivers drivers
	entry   entry.Entry
	system  blockdev.Device // CAIRN_SYS; no name when the disk has none
	root    blockdev.Device
	device  string       // of the opened root
	trial   *trial.Trial // nil if the slot is not on trial, or if nobody can tell
	// selector opens the slot state, to put the other slot on trial. It is nil if this slot is on trial, or if nobody
	// can tell.
	selector trial.Open
}

// Prepare mounts the kernel's file systems and sends the log to the kernel. Before that nothing can print an error.
func Prepare() (*log.Logger, cmdline.Line, error) {
	if err := mount.ApplyAll("/", Mounts()); err != nil {
		return bootlog.ToKernel(), cmdline.Line{}, err
	}
	err := kmsg.Unlimit("/proc")
	logger := bootlog.ToKernel()
	if err != nil {
		logger.Print(err)
	}
	line, err := cmdline.Read(cmdline.Path)
	return logger, line, err
}

// Run runs the phases, hands the watchdog on, and executes the system stage. It only returns with an error. On trial
// it has written that to the report.
func Run(ctx context.Context, logger *log.Logger, line cmdline.Line, dog *feeder.Feeder) error {
	s := &stage{log: logger, drivers: drivers{log: logger, dog: dog}}
	runner := sequence.Runner{Logf: logger.Printf, Since: uptime.Now}
	phases, err := runner.Run(ctx, s.phases(line))
	if err != nil {
		return s.failed(err)
	}
	s.drivers.stop()
	if err := bootlog.Save("/", phases); err != nil {
		logger.Print(err)
	}
	if at := dog.ArmedAt(); at != 0 {
		if err := recipe.NoteArmed("/", at); err != nil {
			logger.Print(err)
		}
	}
	if err := dog.HandOn(); err != nil {
		logger.Print(err)
	}
	err = mount.SwitchRoot(newRoot, Init)
	dog.Resume()
	return s.failed(&sequence.Error{Phase: "switch", Number: len(phases) + 1, Total: len(phases) + 1, Err: err})
}

// failed writes the error that ended the boot to the trial's report.
func (s *stage) failed(err error) error {
	if s.trial == nil {
		if errors.Is(err, verity.ErrCorrupt) && s.selector != nil {
			return s.tryOther(err)
		}
		return err
	}
	s.trial.Failed("", err)
	return emergency.OnTrial{Err: err, TriesLeft: s.trial.TriesLeft()}
}

// tryOther puts the other slot on trial if the root of the confirmed slot is damaged for the second time in a row.
// The first time it may be a bad contact. The other slot mostly holds the release before, which must be confirmed
// like any other. If it is damaged, too, GRUB starts this slot again.
func (s *stage) tryOther(cause error) error {
	running := slot.Slot(s.entry.Slot)
	other, again := running.Other(), false
	err := s.selector(func(b *bootloader.Store) error {
		last, err := b.Report()
		again = err == nil && last.Slot == running && last.Phase != ""
		report := slot.Report{Slot: running, Stage: slot.StageEarly, Phase: "root", Error: cause.Error(), LastResort: again}
		if !again {
			return b.WriteReport(report)
		}
		if _, err := b.RollBack(); err != nil && !errors.Is(err, slot.ErrNoTrial) {
			return err
		}
		state, err := b.Arm(other, slot.DefaultTries)
		if err != nil {
			return err
		}
		s.log.Printf("the other slot gets a trial: %s", state)
		return b.WriteReport(report) // it tells the trial why it began
	})
	if err != nil {
		s.log.Printf("the other slot cannot be tried: %v", err)
	}
	if err != nil || !again {
		return cause
	}
	return emergency.Replaced{Err: cause, By: string(other)}
}

func (s *stage) phases(line cmdline.Line) []sequence.Phase {
	return []sequence.Phase{
		{Name: "boot entry", Run: func(context.Context) (err error) {
			s.entry, err = entry.Parse(line)
			return err
		}},
		{Name: "drivers", Run: s.drivers.start, Timeout: 2 * driverTimeout, Policy: sequence.Report},
		{Name: "boot disk", Run: s.findDisk, Timeout: diskTimeout + 5*time.Second},
		{Name: "trial", Run: s.beginTrial, Timeout: trialTimeout, Policy: sequence.Report},
		{Name: "verity", Run: s.openRoot, Timeout: readTimeout},
		{Name: "root", Run: s.mountRoot, Timeout: readTimeout},
	}
}

func (s *stage) findDisk(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, diskTimeout)
	defer cancel()
	disk, devices, err := s.bootDisk(ctx)
	if err != nil {
		return err
	}
	if s.system, err = blockdev.ByName(devices, disk, partition.System); err != nil {
		s.log.Print(err)
	}
	s.root, err = blockdev.ByName(devices, disk, s.entry.RootName())
	return err
}

// bootDisk returns the disk that GRUB came from. A machine that started from a CD or the network gets one in memory.
func (s *stage) bootDisk(ctx context.Context) (disk string, devices []blockdev.Device, err error) {
	if s.entry.BootPart != "" {
		return bootdisk.Find(ctx, s.log.Printf, s.entry.BootPart)
	}
	if disk, err = live.Attach("/" + live.Dir); err != nil {
		return "", nil, fmt.Errorf("the system runs from memory, which takes 1 GiB: %w", err)
	}
	devices, err = blockdev.List()
	return disk, devices, err
}

// beginTrial finds out whether the slot is on trial. If so, it reports that init runs.
func (s *stage) beginTrial(context.Context) error {
	if s.system.Name == "" {
		return errors.New("the boot disk has no partition CAIRN_SYS: nobody knows whether this boot is a trial")
	}
	return s.begin(onDisk(mount.Mount{Source: s.system.Path(), Target: systemMount, Type: "vfat",
		Flags: unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC, Data: "umask=0077"}))
}

func (s *stage) begin(open trial.Open) error {
	t, state, err := trial.Begin(open, slot.Slot(s.entry.Slot), s.log.Printf)
	if err != nil {
		return err
	}
	if t == nil {
		s.selector = open
		return nil
	}
	s.log.Printf("this boot is a trial: %s", state)
	t.Reached(slot.StageEarly)
	s.trial = t
	return nil
}

// onDisk mounts CAIRN_SYS only while it is in use, and writable only for a write: nothing of this stage may stay
// mounted when the next one begins.
func onDisk(m mount.Mount) trial.Open {
	return func(use func(*bootloader.Store) error) error {
		if err := m.Apply("/"); err != nil {
			return err
		}
		err := trial.At(m.Target)(use)
		return errors.Join(err, mount.Unmount(m.Target))
	}
}

func (s *stage) openRoot(context.Context) error {
	device, err := verity.Open(verityName, s.root.Path(), s.entry.Root)
	if err != nil {
		return fmt.Errorf("%s (%s): %w", s.entry.RootName(), s.root.Path(), err)
	}
	s.device = device
	return nil
}

func (s *stage) mountRoot(context.Context) error {
	m := mount.Mount{Source: s.device, Target: newRoot, Type: "erofs", Flags: unix.MS_RDONLY | unix.MS_NODEV}
	if err := m.Apply("/"); err != nil {
		return damage(err)
	}
	if err := readable(newRoot + Init); err != nil {
		return fmt.Errorf("the system's init: %w", damage(err))
	}
	return nil
}

// readable reads the whole file. If a page of init is damaged, it must fail here: later it would end PID 1 and the
// kernel, before anybody could try the other slot.
func readable(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, f)
	return errors.Join(err, f.Close())
}

// damage marks an error of the root's file system as verity.ErrCorrupt, if dm-verity or the file system refused a
// block.
func damage(err error) error {
	if errors.Is(err, unix.EIO) || errors.Is(err, unix.EUCLEAN) || errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("%w: %w", verity.ErrCorrupt, err)
	}
	return err
}
