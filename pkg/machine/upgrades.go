package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/crashlog"
	"github.com/cairn-os/cairn/pkg/boot/drivers"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/watchdog/recipe"
	"github.com/cairn-os/cairn/pkg/machine/healthwatch"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const upgradeDir = layout.StateDir + "/upgrade"

// Upgrades configure the machine's upgrades.
type Upgrades struct {
	Upgrade config.Upgrade
	Health  config.Health
	// Server: this machine runs a control plane. Store: a store of the cluster's own, which a witness has too, and a server
	// with an external datastore has not.
	Server, Store bool
	// Drivers finds the drivers in use, which a new release must have.
	Drivers *drivers.Machine
}

// upgrades are the upgrades of a machine with slots. It is the Host of package upgrade; services.go has its Services.
type upgrades struct {
	*Machine
	history *history.Store
	running upgrade.Running
	manager *upgrade.Manager
	// health looks after a confirmed release; nil if its checks cannot be made.
	health *healthwatch.Watcher
	// confirmed tells keepLoader that the running slot has been confirmed.
	confirmed chan struct{}
}

var (
	_ upgrade.Host     = (*upgrades)(nil)
	_ upgrade.Services = (*upgrades)(nil)
)

// newUpgrades prepares the upgrades of a machine with slots, and the watch over its health. It returns nil for a machine
// without slots: in container mode.
func (m *Machine) newUpgrades(ctx context.Context) (*upgrades, error) {
	st, err := m.init.Status(ctx)
	if err != nil {
		return nil, fmt.Errorf("upgrades: %w", err)
	}
	if st.Slot.Name == "" {
		return nil, nil
	}
	info, err := release.Load(release.Path)
	if err != nil {
		return nil, fmt.Errorf("upgrades: %w", err)
	}
	u := &upgrades{Machine: m, confirmed: make(chan struct{}, 1), running: upgrade.Running{
		Info: info, Target: release.Target(), Slot: slot.Slot(st.Slot.Name), Boot: m.boot.id, Stray: st.Slot.State == status.SlotUnknown,
		Live: st.Slot.Live,
	}}
	if u.history, err = history.Open(upgradeDir, m.opt.Log); err != nil {
		return nil, fmt.Errorf("upgrades: %w", err)
	}
	zone, err := time.LoadLocation(m.opt.Config.TimeZone)
	if err != nil {
		return nil, fmt.Errorf("upgrades: cairn.time_zone: %w", err)
	}
	selector := bootloader.New(bootloader.Dir{Path: layout.SystemMount})
	selector.Watchdog = u.watchdogRecipe
	o := upgrade.Options{Settings: m.opt.Upgrades.Upgrade, Zone: zone, Engine: upgrade.Engine{
		Running: u.running, Selector: selector, History: u.history, Slots: upgrade.Partitions(device), Host: u, Services: u, Log: m.opt.Log,
		DataDisk: dataDisk, Drivers: m.opt.Upgrades.Drivers,
	}}
	if usesTPM() {
		o.Seal = sealSlot
		selector.Watchdog = func() string { return "" } // GRUB would measure the steps, and the TPM would refuse
	}
	if m.opt.Kubeconfig != "" {
		o.Node, o.Neighbours = m.ownNode(), m.share
	}
	u.manager = upgrade.New(o)
	if u.health, err = u.newHealthWatch(); err != nil {
		m.opt.Log.Error("the machine's health is not watched", "error", err)
	}
	return u, nil
}

// dataDisk returns the space on the data partition.
func dataDisk() (upgrade.Space, error) {
	var st unix.Statfs_t
	err := unix.Statfs(upgradeDir, &st)
	block := int64(st.Bsize)
	return upgrade.Space{Size: int64(st.Blocks) * block, Free: int64(st.Bavail) * block, Inodes: int64(st.Files), FreeInodes: int64(st.Ffree)}, err
}

// Announce implements upgrade.Host.
func (u *upgrades) Announce(ctx context.Context, line string) {
	if err := u.init.Do(ctx, initctl.Request{Verb: initctl.VerbAnnounce, Text: plain(line)}); err != nil {
		u.opt.Log.Warn("announce", "line", line, "error", err)
	}
}

// Reboot implements upgrade.Host. Init begins at once and ends this daemon, perhaps before its answer is read. That must not
// count as a failure, or the slot would be disarmed on the way down and the old release would start.
func (u *upgrades) Reboot(ctx context.Context) error {
	return u.init.Do(context.WithoutCancel(ctx), initctl.Request{Verb: initctl.VerbReboot})
}

// Confirmed implements upgrade.Host. It removes the store's snapshot, which only an unconfirmed release goes back to.
func (u *upgrades) Confirmed(ctx context.Context) error {
	select {
	case u.confirmed <- struct{}{}:
	default: // it has been told
	}
	removed := atomicfile.Remove(filepath.Join(storeapi.Dir, storeapi.UpgradeSnapshot))
	return errors.Join(removed, u.init.Do(ctx, initctl.Request{Verb: initctl.VerbConfirm}))
}

// Deadline implements upgrade.Host.
func (u *upgrades) Deadline(ctx context.Context) (time.Duration, error) {
	st, err := u.init.Status(ctx)
	if err != nil {
		return 0, err
	}
	if st.Trial == nil { // init could not tell; the configured one counts from now
		return u.opt.Upgrades.Health.Deadline(), nil
	}
	return (st.Trial.DeadlineS - st.UptimeS).Duration(), nil
}

// KernelPanic implements upgrade.Host.
func (u *upgrades) KernelPanic(since time.Time) string {
	all, err := crashlog.List(crashlog.Kept)
	if err != nil {
		u.opt.Log.Warn("crash records not read", "error", err)
	}
	for _, e := range slices.Backward(all) {
		if e.Kind == crashlog.Panic && !e.Moved.Before(since) {
			return e.Line
		}
	}
	return ""
}

// WatchdogReset implements upgrade.Host.
func (u *upgrades) WatchdogReset(ctx context.Context) bool {
	st, err := u.init.Status(ctx)
	return err == nil && st.Watchdog != nil && st.Watchdog.CausedReset
}

// watchdogRecipe says how the boot selector arms the watchdog for a release on trial.
func (u *upgrades) watchdogRecipe() string {
	r, err := recipe.Find("/")
	if err != nil {
		u.opt.Log.Info("should the new kernel hang before it drives a watchdog, switch the machine off and on", "reason", err)
	}
	return r.String()
}

// device finds a slot's partition on the disk that the machine was booted from.
func device(s slot.Slot, image string) (string, error) {
	names := map[string]map[slot.Slot]string{
		release.BootImage: {slot.A: partition.BootA, slot.B: partition.BootB},
		release.RootImage: {slot.A: partition.RootA, slot.B: partition.RootB},
	}
	name, ok := names[image][s]
	if !ok {
		return "", fmt.Errorf("slot %q has no partition for the image %q", s, image)
	}
	if path := filepath.Join(partition.Files, name); exists(path) {
		return path, nil
	}
	disk, err := blockdev.DiskUnder("/")
	if err != nil {
		return "", err
	}
	devices, err := blockdev.List()
	if err != nil {
		return "", err
	}
	d, err := blockdev.ByName(devices, disk, name)
	return d.Path(), err
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
