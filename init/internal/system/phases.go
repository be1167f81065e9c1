package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/crashlog"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/reset"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/provision"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/kmsg"
	"github.com/cairn-os/cairn/pkg/linux/meminfo"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/power"
	"github.com/cairn-os/cairn/pkg/linux/sysctl"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const (
	// commandTimeout is for all commands of a phase together: one that hangs must not keep a shop closed.
	commandTimeout = 10 * time.Minute
	networkTimeout = 30 * time.Second
	// checkTimeout is for e2fsck on a very large and slow disk.
	checkTimeout = 4 * time.Hour
	// unlockTimeout is longer than a locked machine waits for a key.
	unlockTimeout = 20 * time.Minute
	// resetTimeout is for removing images and volumes from a large, slow disk.
	resetTimeout = time.Hour
	// retireTimeout is for overwriting a very large and slow disk.
	retireTimeout = 72 * time.Hour
)

// bootPhases is the boot, in order. A failing phase with the policy Stop ends on the emergency screen. The others report their
// error, and the boot goes on. Each phase has a time limit, generous for slow cards: init feeds the watchdog meanwhile, so
// without a limit a disk that hangs would hold the machine forever.
func (m *machine) bootPhases() []sequence.Phase {
	hardware := func() bool { return !m.opt.Container }
	encrypted := m.data.encrypted
	obeysOutside := func() bool { return hardware() && !encrypted() && !m.data.inMemory }
	noteRepairs := func(context.Context) error { return m.data.errors.note(repairsFile, time.Now()) } // once the clock is right
	loadModules := func(context.Context) error { return m.devices.load(m.config.Cairn.Modules) }
	swap := func(ctx context.Context) error { return startSwap(ctx, m.config.Cairn.ZRAM, &m.devices, &m.commands) }
	joinWiFi := func(ctx context.Context) error { return m.wifi.join(ctx, m.config.Cairn) }
	arguments := func(context.Context) error { return keepArguments(m) }
	serialConsole := func(context.Context) error { return keepSerialConsole(m) }
	password := func(ctx context.Context) error { return setPassword(ctx, m.commands, m.config.Cairn.Password) }
	trust := func() error { return provision.CACerts("/", m.config.Cairn.Network.CACerts) } // commands may have added some
	early := func(ctx context.Context) error {
		return errors.Join(provision.RunCommands(ctx, m.commands.run, "init_cmd", m.config.InitCmd),
			provision.RunCommands(ctx, m.commands.run, "boot_cmd", m.config.BootCmd), trust())
	}
	late := func(ctx context.Context) error {
		return errors.Join(provision.RunCommands(ctx, m.commands.run, "run_cmd", m.config.RunCmd), trust())
	}
	slots := func() bool { _, ok := m.opt.Line.Get("cairn.slot"); return m.opt.Container && ok }
	return []sequence.Phase{
		{Name: "file systems", Run: mountPseudo, Timeout: time.Minute, RunWhen: hardware},
		{Name: "console", Run: setUpConsole, Timeout: 30 * time.Second, Policy: sequence.Report, RunWhen: hardware},
		{Name: "release", Run: m.loadRelease, Timeout: 30 * time.Second, Policy: sequence.Report},
		{Name: "hotplug", Run: m.devices.start, Timeout: 2 * time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "watchdog", Run: m.armWatchdog, Timeout: 30 * time.Second, Policy: sequence.Report, RunWhen: hardware},
		{Name: "boot disk", Run: m.findBootDisk, Timeout: time.Minute, RunWhen: hardware},
		{Name: "slot", Run: m.findSlot, Timeout: time.Minute, RunWhen: slots},
		{Name: "retire", Run: m.retire, Timeout: retireTimeout, RunWhen: m.isRetired},
		{Name: "unlock", Run: m.unlockData, Timeout: unlockTimeout, RunWhen: hardware},
		{Name: "boot entry", Run: m.addBootEntry, Timeout: time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "data", Run: m.data.mount, Timeout: checkTimeout, RunWhen: hardware},
		{Name: "reset", Run: m.reset, Timeout: resetTimeout},
		{Name: "format", Run: m.migration.check, Timeout: time.Minute},
		{Name: "encryption", Run: m.encryptData, Timeout: resetTimeout, RunWhen: hardware},
		{Name: "leftovers", Run: m.removeLeftovers, Timeout: time.Minute, Policy: sequence.Report},
		{Name: "restore", Run: m.restoreFiles, Timeout: 2 * time.Minute},
		{Name: "clock", Run: m.clock.restore, Timeout: 30 * time.Second, Policy: sequence.Report, RunWhen: hardware},
		{Name: "directories", Run: m.makeDirectories, Timeout: time.Minute},
		{Name: "images", Run: m.data.unpackImages, Timeout: resetTimeout, Policy: sequence.Report, RunWhen: obeysOutside},
		{Name: "disk errors", Run: noteRepairs, Timeout: time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "crash logs", Run: m.keepCrashLogs, Timeout: time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "etc", Run: mountEtc, Timeout: 30 * time.Second},
		{Name: "data sources", Run: m.readDataSources, Timeout: time.Minute, Policy: sequence.Report, RunWhen: obeysOutside},
		{Name: "cidata", Run: m.readCIData, Timeout: time.Minute, Policy: sequence.Report, RunWhen: obeysOutside},
		{Name: "migration", Run: m.migrate, Timeout: 5 * time.Minute},
		{Name: "config", Run: m.loadConfig, Timeout: time.Minute},
		{Name: "sealing", Run: m.keepSealed, Timeout: 5 * time.Minute, Policy: sequence.Report, RunWhen: encrypted},
		{Name: "serial console", Run: serialConsole, Timeout: time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "modules", Run: loadModules, Timeout: 2 * time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "hostname", Run: m.setHostname, Timeout: time.Minute, Policy: sequence.Report},
		{Name: "sysctls", Run: m.setSysctls, Timeout: time.Minute, Policy: sequence.Report},
		{Name: "swap", Run: swap, Timeout: 30 * time.Second, Policy: sequence.Report, RunWhen: hardware},
		{Name: "files", Run: m.writeFiles, Timeout: 2 * time.Minute, Policy: sequence.Report},
		{Name: "ssh keys", Run: m.setUpSSH, Timeout: 2 * time.Minute, Policy: sequence.Report},
		{Name: "password", Run: password, Timeout: time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "early commands", Run: early, Timeout: commandTimeout, Policy: sequence.Report},
		{Name: "late devices", Run: m.adoptLateDevices, Timeout: time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "firewall", Run: m.loadFirewall, Timeout: 30 * time.Second, Policy: sequence.Report},
		{Name: "tang", Run: m.keepTang, Timeout: 5 * time.Minute, Policy: sequence.Report, RunWhen: encrypted},
		{Name: "wifi", Run: joinWiFi, Timeout: time.Minute, Policy: sequence.Report},
		{Name: "network", Run: m.startNetwork, Timeout: networkTimeout + 30*time.Second, Policy: sequence.Report},
		{Name: "kernel arguments", Run: arguments, Timeout: time.Minute, Policy: sequence.Report, RunWhen: hardware},
		{Name: "commands", Run: late, Timeout: commandTimeout, Policy: sequence.Report},
		{Name: "restore volumes", Run: m.restoreVolumes, Timeout: resetTimeout, Policy: sequence.Report},
		{Name: status.SeedBackupPhase, Run: m.restoreSeed, Timeout: resetTimeout, Policy: sequence.Report, RunWhen: hasSeedBackup},
		{Name: "guest agent", Run: m.guestAgent.start, Timeout: 30 * time.Second, Policy: sequence.Report, RunWhen: hardware},
		{Name: "services", Run: m.startServices, Timeout: time.Minute},
	}
}

func mountPseudo(context.Context) error { return mount.ApplyAll("/", pseudoFileSystems()) }

func setUpConsole(context.Context) error {
	return errors.Join(kmsg.Unlimit("/proc"), power.CtrlAltDelAsSignal())
}

// loadRelease reads which release was booted. It moves the clock forward to the time of its build, so that nothing writes
// 1970 before the data partition knows better.
func (m *machine) loadRelease(context.Context) error {
	info, err := release.Load(release.Path)
	if err != nil {
		return err
	}
	m.release = info
	return m.clock.advance(floor{time.Unix(info.BuildTime, 0), "this release was built"})
}

// armWatchdog reports the watchdog that the early stage armed. If there was none, it tries once more: the driver may have
// been slow, or be in the root only.
func (m *machine) armWatchdog(context.Context) error {
	found, err := m.opt.Watchdog.Arm()
	if found {
		m.log.Printf("%v is armed", m.opt.Watchdog)
	}
	return err
}

// adoptLateDevices handles a watchdog and a hardware clock whose driver came with cairn.modules or boot_cmd. Many cannot be detected,
// such as it87_wdt and the clock on a Raspberry Pi's HAT. The kernel takes the time of a new clock, even if that is years behind.
func (m *machine) adoptLateDevices(ctx context.Context) error {
	var err error
	if m.opt.Watchdog.Status() == nil {
		err = m.armWatchdog(ctx)
	}
	if err == nil && m.opt.Watchdog.Status() == nil {
		m.log.Print("no hardware watchdog: if this machine hangs, a person must restart it")
	}
	return errors.Join(err, m.clock.advance())
}

// reset does what `cairnctl reset` asked for. It ignores a request that it cannot read. If the reset itself fails, the boot
// stops: half a machine must not join a cluster.
func (m *machine) reset(context.Context) error {
	err := reset.Run("/", m.log.Printf)
	if errors.Is(err, reset.ErrMarker) {
		m.log.Printf("%v; nothing is removed", err)
		return nil
	}
	return err
}

// keepCrashLogs moves the kernel's log of an earlier crash to the data partition, to make room for that of the next one.
func (m *machine) keepCrashLogs(context.Context) error {
	moved, err := crashlog.Move(crashlog.Pstore, crashlog.Kept)
	for _, r := range moved {
		m.log.Printf("the kernel crashed earlier, see %s: %s", r.Path, r.Line)
	}
	return err
}

// setSysctls sets the default kernel parameters, then the owner's. In a container some belong to the host, which is no
// error.
func (m *machine) setSysctls(context.Context) error {
	if err := setFileLimit(openFiles); err != nil && !m.opt.Container { // there the host decides
		m.log.Print(err)
	}
	settings := sysctl.Defaults()
	if !m.opt.Container {
		settings = append(settings, sysctl.Compiled()...)
	}
	if total, err := meminfo.Total(); err == nil && total <= smallMemory {
		settings = append(settings, sysctl.Setting{Key: "vm.min_free_kbytes", Value: "8192", Why: "the kernel keeps 45 MB free for huge pages, and as much again from its cache"})
	}
	for key, value := range m.config.Cairn.Sysctls {
		settings = append(settings, sysctl.Setting{Key: key, Value: value})
	}
	err := sysctl.SetAll("/proc/sys", settings)
	if err != nil && m.opt.Container {
		m.log.Print("some kernel parameters belong to the host and stay as they are")
		return nil
	}
	return err
}

// keepArguments hands cairn.kernel_args to GRUB, and restarts the machine if they are new. A release on trial leaves them alone: the
// restart would cost it a try.
func keepArguments(m *machine) error {
	unsure := m.seedErr != nil || m.generation.Idle != ""
	if unsure || m.slot.current() != nil || m.data.mustKeepCommandLine() {
		return nil
	}
	if live.Is(m.data.disk) { // it would restart for ever
		if len(m.config.Cairn.KernelArgs) > 0 {
			m.log.Print("warning: cairn.kernel_args count only once this system is installed")
		}
		return nil
	}
	running, err := os.ReadFile(cmdline.Path)
	if err != nil {
		return err
	}
	restart, err := bootloader.New(bootloader.Dir{Path: layout.SystemMount}).KeepArguments(m.config.Cairn.KernelArgs, string(running))
	if err != nil {
		return fmt.Errorf("cairn.kernel_args: %w", err)
	}
	if restart {
		m.log.Print("the kernel arguments have changed: the machine restarts to use them")
		m.request(power.Reboot)
	}
	return nil
}

func (m *machine) writeFiles(context.Context) error {
	return errors.Join(
		provision.Environment("/", m.config.Cairn.Environment),
		provision.TimeZone("/", m.config.Cairn.TimeZone),
		provision.WriteFiles("/", m.config.WriteFiles),
		provision.CACerts("/", m.config.Cairn.Network.CACerts),
	)
}
