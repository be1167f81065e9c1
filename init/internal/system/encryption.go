package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/init/internal/unlock"
	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/loader"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/boot/tang"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/power"
	"github.com/cairn-os/cairn/pkg/linux/tpm"
	"github.com/cairn-os/cairn/pkg/linux/vt"
)

// This file has the phases of a machine that is encrypted; firstencryption.go has how it becomes one. See
// pkg/boot/encryption/DESIGN.md.

// mappedName is the device mapper's name for the decrypted data partition.
const mappedName = "cairn-data"

// rebindPatience is how long a boot that is unlocked waits for new Tang servers.
const rebindPatience = time.Minute

func (d *dataPartition) volume() encryption.Volume {
	return encryption.NewVolume(d.partition.Path(), d.runQuietly)
}

func (d *dataPartition) encrypted() bool { return d.unlocked.Key != nil }

// mustKeepCommandLine reports whether the TPM might refuse the configured console and kernel arguments.
func (d *dataPartition) mustKeepCommandLine() bool { return d.encrypted() && !d.sealed.Load() }

// decrypt puts the file system's device above the partition. From then on the machine counts as encrypted.
func (d *dataPartition) decrypt(ctx context.Context, key []byte, by string) error {
	name, err := d.volume().Tools.Open(ctx, mappedName, d.partition.Path(), key)
	if err != nil {
		return err
	}
	d.device = blockdev.Device{Name: name}
	return os.WriteFile(sources.Unlocked, []byte(by), 0o644)
}

func (m *machine) unlocker() unlock.Unlocker {
	return unlock.Unlocker{
		Log: m.log, Volume: m.data.volume(), Disk: m.data.disk, Terminals: vt.Consoles("/sys"),
		Sealed: m.opt.Line.Bool(encryption.SealedArgument), OnTrial: m.slot.current() != nil, OtherOnTrial: m.slot.otherOnTrial,
	}
}

// unlockData gets the key of the data partition, if that is encrypted.
func (m *machine) unlockData(ctx context.Context) error {
	err := m.mayEndBoot(ctx, func(ctx context.Context) (err error) {
		m.data.unlocked, err = m.unlocker().Unlock(ctx)
		return err
	})
	if err == nil && m.data.encrypted() {
		m.log.Printf("the data partition is unlocked by %s", status.UnlockerName(m.data.unlocked.By))
	}
	return err
}

// mayEndBoot runs a step that may wait for long, or return unlock.ErrRestart. Meanwhile the power button and Ctrl-Alt-Del work. If
// the machine is to restart or stop, the error is sequence.ErrEnd, and m.requests has the action.
func (m *machine) mayEndBoot(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	action := power.None
	watched := guard.Go(m.log.Printf, "requests to stop", func() error {
		defer cancel()
		for action == power.None && ctx.Err() == nil {
			select {
			case action = <-m.requests:
			case sig := <-m.opt.Signals:
				action = signalAction(sig, m.opt.Container)
			case <-ctx.Done():
			}
		}
		return nil
	})
	err := step(ctx)
	cancel()
	<-watched
	if action == power.None && errors.Is(err, unlock.ErrRestart) {
		action = power.Reboot
	}
	if action == power.None {
		return err
	}
	m.request(action)
	return sequence.ErrEnd
}

// keepSealed makes the TPM release the key to the next boots, with the configured console and kernel arguments. It also repairs the
// header. Until it has succeeded, later phases leave the command line alone.
func (m *machine) keepSealed(ctx context.Context) error {
	v := m.data.volume()
	var notLearnt error
	var sealed bool
	err := v.Update(ctx, func(s *encryption.State) error {
		if m.mustLearn(s) {
			notLearnt = m.learnBoot(s)
		}
		if sealed = s.TPM != nil; !sealed {
			return nil
		}
		if m.data.unlocked.By == status.ByTPM {
			settleBoots(s.TPM, v.System.Path)
		}
		running, err := encryption.CommandLine()
		s.TPM.AllowSettings(m.config.Cairn, running)
		return err
	})
	if err != nil {
		return fmt.Errorf("changes of cairn.kernel_args and cairn.serial_console are not applied: %w", err)
	}
	m.data.sealed.Store(true)
	if notLearnt != nil {
		notLearnt = fmt.Errorf("the key is not sealed to the TPM, so the next start needs %s again: %w", status.UnlockerName(m.data.unlocked.By), notLearnt)
	}
	return errors.Join(notLearnt, v.WriteMark(encryption.Mark{Sealed: sealed}))
}

// settleBoots updates b from the event log of a boot that the TPM has unlocked. What it cannot read, it leaves to the next boot.
func settleBoots(b *encryption.Boots, system string) {
	events, err := tpm.ReadLog(tpm.LogPath)
	if err != nil {
		return
	}
	b.AllowDirect(events)
	if b.NextLoader == nil {
		return
	}
	if installed, err := loader.Installed(system); err == nil {
		b.SettleLoader(events, installed.ID())
	}
}

// mustLearn reports whether the TPM should have unlocked this boot, and has not.
func (m *machine) mustLearn(s *encryption.State) bool {
	if m.data.unlocked.By == status.ByTPM {
		return false
	}
	if want := m.config.Cairn.Encryption; want.Wanted() {
		return want.TPM
	}
	return s.TPM != nil // the configuration is damaged
}

// learnBoot allows the running system in s.
func (m *machine) learnBoot(s *encryption.State) error {
	v := m.data.volume()
	running, _ := m.slot.status()
	seen, err := v.Observe(m.data.disk, slot.Slot(running.Name))
	if err != nil {
		return err
	}
	if err := v.ClearWatchdog(); err != nil {
		return err
	}
	return s.Learn(seen)
}

func tangServers(e config.Encryption) (servers []tang.Server) {
	for _, t := range e.Tang {
		servers = append(servers, tang.Server(t))
	}
	return servers
}

// keepTang makes the ways to unlock the machine those of the configuration. It drops none before the configured ones have worked.
// It runs before the network is configured, so it reaches the Tang servers only if a locked machine would.
func (m *machine) keepTang(ctx context.Context) error {
	want, v := m.config.Cairn.Encryption, m.data.volume()
	state, err := encryption.Load(v.Dir)
	if err != nil || !mustChangeWays(state, want, m.data.unlocked.By) {
		return nil // the phase "sealing" has reported the error
	}
	bindings, err := m.unlocker().Bind(ctx, tangServers(want), state.Key, rebindPatience)
	if err != nil {
		return fmt.Errorf("the change of cairn.encryption is not applied, and the next boot tries again: %w", err)
	}
	err = v.Update(ctx, func(s *encryption.State) error {
		if s.Tang = bindings; !want.TPM {
			s.TPM = nil
		}
		state = *s
		return nil
	})
	if err != nil {
		return err
	}
	return v.WriteMark(encryption.Mark{Sealed: state.TPM != nil})
}

// mustChangeWays reports whether s must get the Tang servers of want, and lose all else that want does not name.
func mustChangeWays(s encryption.State, want config.Encryption, unlockedBy string) bool {
	sameServers := slices.EqualFunc(s.Tang, tangServers(want), func(b tang.Binding, server tang.Server) bool { return b.Server == server })
	switch {
	case !want.Wanted(): // the configuration is damaged
		return false
	case len(want.Tang) == 0:
		return !sameServers && unlockedBy == status.ByTPM
	}
	dropsTPM := s.TPM != nil && !want.TPM
	return !sameServers || dropsTPM
}

// keepInMemory mounts memory on /var, for a machine that must not use its disk in clear.
func keepInMemory() error {
	return unix.Mount("tmpfs", "/var", "tmpfs", noSuid|noDev, "mode=0755,size=25%")
}
