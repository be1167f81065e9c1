package system

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func (m *machine) generations() generation.Store {
	return generation.Store{Dir: generation.Dir, Release: m.release.Version, Schema: release.ConfigSchema}
}

// environment returns that of the programs which init starts. c may be nil.
func environment(c *config.Config) []string {
	env := []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LANG=C.UTF-8"}
	if c != nil {
		for key, value := range c.Cairn.Environment { // proxies, mostly
			env = append(env, key+"="+value)
		}
	}
	return env
}

func (m *machine) loadConfig(context.Context) error {
	seedErr := m.seedErr
	if m.data.encrypted() { // its seed is inside
		seedErr = nil
	}
	l := chooseConfig("/", m.generations(), m.opt.Line, seedErr, m.log.Printf)
	if l.status.Idle == status.IdleWrong && m.slot.current() != nil {
		return errors.New(l.status.Problem) // the release before could read it, and shall be back soon
	}
	m.install = config.Install{}
	switch install := wantedInstall(l, m.data.disk); {
	case m.opt.Container || m.data.encrypted() || !install.Wanted():
	case l.status.Problem != "": // neither install by an earlier config file, nor run as the machine that it describes
		l.status.Idle = status.IdleWrong
	default:
		m.install, l.status.Idle = install, status.IdleInstaller
	}
	if l.status.Idle == "" && l.config.Cairn.Encryption.Wanted() && !m.data.encrypted() {
		why := cmp.Or(m.data.notEncrypted, errors.New("cairn.encryption must be in seed/config.yaml at the first boot from a disk"))
		l.status.Idle, l.status.Problem = status.IdleUnencrypted, why.Error()
	}
	if l.status.Idle != "" {
		var err error
		if l.config, l.document, err = l.config.Reachable(); err != nil {
			return err
		}
	}
	if err := atomicfile.Write(sources.Effective, l.document, 0o600); err != nil {
		return fmt.Errorf("write effective configuration: %w", err)
	}
	m.config, m.generation, m.commands.env = l.config, l.status, environment(l.config)
	m.slot.setDeadline(m.config.Cairn.Health.Deadline())
	return nil
}

// loaded is the configuration of a boot.
type loaded struct {
	config   *config.Config
	document []byte // nil if the configuration is only what could be salvaged
	status   status.Config
}

// chooseConfig merges the sources. If one is wrong or cannot be read, it takes the last generation that this release can read,
// as a whole. Without one it returns what is right in the sources, and status.IdleWrong. seedErr is why the seed's partition
// could not be read.
func chooseConfig(root string, kept generation.Store, line cmdline.Line, seedErr error, logf guard.Logf) (l loaded) {
	all, warnings, err := sources.Find(root, line)
	if seedErr != nil {
		err = errors.Join(fmt.Errorf("the seed configuration cannot be read: %w", seedErr), err)
	}
	warnings = append(warnings, config.Warnings(all).Lines()...)
	for _, text := range warnings {
		logf("warning: %s", text)
	}
	l.status.Warnings = warnings
	if err == nil {
		l.config, l.document, err = config.Merge(all)
	}
	if err == nil {
		if l.status.Generation, err = kept.Keep(all, time.Now()); err != nil {
			logf("generations of the configuration: %v", err)
		}
		if err := sources.KeepAccess(root, all, l.config); err != nil {
			logf("remember who has access: %v", err)
		}
		l.status.Release = kept.Release
		return l
	}
	l.status.Problem = err.Error()
	g, c, document, err := kept.Use(sources.CommandLine(root, line))
	if err != nil && !errors.Is(err, generation.ErrNone) {
		logf("earlier configurations: %v", err)
	}
	if c == nil {
		l.config, l.status.Idle = config.Salvage(all), status.IdleWrong
		return l
	}
	l.status.Generation, l.status.Release = g.Number, g.Release
	if l.config, l.document, err = sources.WithLastAccess(root, c, document); err != nil {
		logf("generation %d keeps its own keys and passwords: %v", g.Number, err)
	}
	logf("THE CONFIGURATION IS WRONG OR CANNOT BE READ. Generation %d is used, which %s kept on %s:",
		g.Number, orNone(g.Release), g.Kept.Format(time.DateOnly))
	indent(logf, l.status.Problem)
	return l
}

func indent(logf guard.Logf, lines string) {
	for text := range strings.SplitSeq(lines, "\n") {
		logf("  %s", text)
	}
}

// wantedInstall returns how the system on disk shall install itself. An installed system never does. A USB drive or CD without any
// configuration asks on the console: nobody could log in to it.
func wantedInstall(l loaded, disk string) config.Install {
	if _, err := os.Stat(filepath.Join(layout.SystemMount, bootloader.Installed)); err == nil {
		return config.Install{}
	}
	if len(l.config.Cairn.Install.Cluster) > 0 && l.config.Cairn.ServerURL != "" { // a diskless machine that is approved
		return config.Install{}
	}
	if bus, _ := os.Readlink("/sys/block/" + disk); (strings.Contains(bus, "/usb") || live.Is(disk)) && len(l.config.Settings()) == 0 {
		return config.Install{Device: config.Ask}
	}
	return l.config.Cairn.Install
}

// readDataSources copies the config file of a CD to the data partition, where it stays when the CD is taken out.
func (m *machine) readDataSources(ctx context.Context) error {
	all, _, err := sources.Find("/", m.opt.Line)
	all = slices.DeleteFunc(all, func(s config.Source) bool { return s.Name == sources.UserData })
	if !namesCD(all) {
		if _, missing := os.Lstat(sources.UserData); errors.Is(missing, fs.ErrNotExist) {
			return nil
		}
		if _, _, wrong := config.Merge(all); err == nil && wrong == nil && m.seedErr == nil { // else the key may only be unreadable
			return os.Remove(sources.UserData)
		}
		return nil
	}
	kept, err := os.ReadFile(sources.UserData)
	drive, data, err := cdDrives{dev: "/dev", read: readCD, mayBeEmpty: err == nil}.await(ctx)
	if err != nil {
		m.log.Printf("cairn.data_sources: %v", err)
		return nil
	}
	if bytes.Equal(kept, data) {
		return nil
	}
	m.log.Printf("cairn.data_sources: the config file of %s is kept as %s", drive, sources.UserData)
	return atomicfile.Write(sources.UserData, data, 0o600)
}

var errNoCDDrive = errors.New("this machine has no CD drive")

// cdDrives looks for a config file in the machine's CD drives.
type cdDrives struct {
	dev        string // the folder of device files
	read       func(drive string) ([]byte, error)
	mayBeEmpty bool // an earlier boot has read the CD, so a drive without one ends the wait
}

// await repeats find for up to lateDiskWait, because a drive may appear late or not be ready yet.
func (c cdDrives) await(ctx context.Context) (drive string, data []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, lateDiskWait)
	defer cancel()
	_ = retry.Poll(ctx, 500*time.Millisecond, func(context.Context) bool { // err tells more than the timeout
		drive, data, err = c.find()
		return err == nil || c.mayBeEmpty && !errors.Is(err, errNoCDDrive)
	})
	return drive, data, err
}

// find returns the first drive with a config file, and that file. Its error says why each drive was skipped.
func (c cdDrives) find() (drive string, data []byte, err error) {
	drives, _ := filepath.Glob(filepath.Join(c.dev, "sr[0-9]*")) // the pattern is right
	if len(drives) == 0 {
		return "", nil, errNoCDDrive
	}
	var skipped error
	for _, drive := range drives {
		data, err := c.read(drive)
		if err == nil {
			return drive, data, nil
		}
		skipped = errors.Join(skipped, fmt.Errorf("%s is skipped: %w", drive, err))
	}
	return "", nil, skipped
}

// readCD returns the config file of a CD for cloud-init's NoCloud, for k3OS, or of OpenStack's config drive.
func readCD(drive string) (data []byte, err error) {
	const dir = layout.RunDir + "/cd"
	if err := (mount.Mount{Source: drive, Target: dir, Type: "iso9660", Flags: unix.MS_RDONLY | noSuid | noDev | noExec}).Apply("/"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, mount.Unmount(dir)) }()
	for _, name := range []string{"user-data", "config", "openstack/latest/user_data"} {
		if s, err := config.ReadSource(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return s.Data, err
		}
	}
	return nil, errors.New("it has no file user-data")
}
