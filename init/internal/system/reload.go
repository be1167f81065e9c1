package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/boot/supervise"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/change"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/power"
)

// reloadTimeout bounds a reload. Most of it is for the network.
const reloadTimeout = time.Minute

// Reload has the main loop read the configuration again.
func (h handler) Reload(try time.Duration) error {
	select {
	case h.m.reloads <- try:
		return nil
	default:
		return errors.New("another change of the configuration is under way; try again")
	}
}

// reload applies the configuration as it is on the disk now, and reports the result in the status. With try above 0 it applies the
// config files on trial, and the channel receives when that time is over. With 0 it drops such config files.
func reload(ctx context.Context, m *machine, try time.Duration) (ends <-chan time.Time) {
	if len(m.install.Cluster) > 0 {
		if err := becomeNode(ctx, m); err != nil {
			m.log.Print(err)
			m.request(power.Reboot)
		}
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	next := m.generation
	next.Reloads, next.ReloadError, next.TryEndsS = next.Reloads+1, "", 0
	if try > 0 {
		ends, next.TryEndsS = time.After(try), status.InSeconds(m.opt.Since()+try)
	} else if err := errors.Join(os.RemoveAll(sources.Trial), os.RemoveAll(sources.BundleTrial)); err != nil {
		m.log.Print(err)
	}
	all, c, document, err := reread(m, &next)
	if err == nil {
		err = guard.Call(func() error { return applyConfig(ctx, m, c, document) })
	}
	next.OldNetwork = next.OldNetwork && m.config != c
	if c != nil && m.config == c && try == 0 { // also if a step has failed
		err = errors.Join(err, sources.KeepAccess("/", all, c))
	}
	if err == nil && try == 0 {
		next.Generation, err = m.generations().Keep(all, time.Now())
		next.Release, next.Problem = m.release.Version, ""
	}
	if err != nil {
		next.ReloadError = err.Error()
		m.log.Printf("configuration: %v", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.generation = next
	return ends
}

// becomeNode repeats the boot from the configuration on, for a diskless machine that has been approved. A restart would lose its
// config file.
func becomeNode(ctx context.Context, m *machine) error {
	m.services.stop()
	if m.network.stop(); m.network != nil {
		if err := m.network.network.Clear(); err != nil {
			return err
		}
	}
	phases := m.bootPhases()
	return m.runPhases(ctx, phases[slices.IndexFunc(phases, func(p sequence.Phase) bool { return p.Name == "config" }):])
}

// reread returns the sources and their configuration, and puts the warnings into st.
func reread(m *machine, st *status.Config) (all []config.Source, c *config.Config, document []byte, err error) {
	if m.generation.Idle != "" || m.seedErr != nil {
		return nil, nil, nil, errors.New("this machine must restart to read its configuration")
	}
	if all, st.Warnings, err = sources.Find("/", m.opt.Line); err != nil {
		return nil, nil, nil, err
	}
	st.Warnings = append(st.Warnings, config.Warnings(all).Lines()...)
	c, document, err = config.Merge(all)
	return all, c, document, err
}

// applyConfig makes c the running configuration. If a step fails, it does the others all the same, as a boot does.
func applyConfig(ctx context.Context, m *machine, c *config.Config, document []byte) error {
	plan := change.Between(m.config, c)
	if len(plan.Reboot) > 0 {
		return fmt.Errorf("nothing is applied: the machine must restart for %s", strings.Join(plan.Reboot, ", "))
	}
	if err := atomicfile.Write(sources.Effective, document, 0o600); err != nil {
		return err
	}
	m.mu.Lock()
	m.config = c
	m.mu.Unlock()
	m.log.Printf("configuration: %d lines differ", len(plan.Changes))
	var errs []error
	for _, step := range plan.Steps {
		switch step {
		case change.Modules:
			if !m.opt.Container {
				errs = append(errs, m.devices.load(c.Cairn.Modules))
			}
		case change.Sysctls:
			errs = append(errs, m.setSysctls(ctx))
		case change.Files:
			errs = append(errs, os.RemoveAll("/etc/environment"), m.writeFiles(ctx))
		case change.Keys:
			errs = append(errs, m.setUpSSH(ctx), m.services.current().SetEnabled("sshd", len(c.SSHAuthorizedKeys) > 0))
		}
	}
	if fresh := slices.Contains(plan.Steps, change.Interfaces); fresh || slices.Contains(plan.Steps, change.Names) {
		m.network.stop()
		if fresh && m.network != nil {
			errs = append(errs, m.network.network.Clear())
		}
		errs = append(errs, m.wifi.join(ctx, c.Cairn), m.startNetwork(ctx))
	}
	supervisor := m.services.current()
	supervisor.SetEnv(environment(c))
	for _, name := range plan.Restart {
		if err := supervisor.Restart(name); !errors.Is(err, supervise.ErrUnknown) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
