package apply

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// reloadLimit is how long init may take to apply a configuration.
const reloadLimit = 2 * time.Minute

// Machine is the machine whose configuration changes.
type Machine struct {
	Root string // of its files; "/" except in tests
	// Init must not go through cairnd, which the change may restart.
	Init     initctl.Machine
	Progress io.Writer
}

// Observe returns the machine's State.
func (m Machine) Observe(ctx context.Context) (s State, err error) {
	st, err := m.Init.Status(ctx)
	if err != nil {
		return s, err
	}
	if st.Config == nil {
		return s, errors.New("the machine has not read its configuration yet")
	}
	s = State{Root: m.Root, Status: *st.Config, Encrypted: sources.Encrypted(m.Root)}
	for _, p := range st.Processes {
		s.Processes = append(s.Processes, p.Name)
	}
	s.InMemory, _ = mount.IsRAM(filepath.Join(m.Root, "var")) // it matters only on a machine that has such a /var
	if s.Sources, s.Warnings, err = sources.Next(m.Root); err != nil {
		return s, err
	}
	if s.Applied, err = sources.Applied(m.Root); err != nil {
		return s, err
	}
	s.Running, err = config.Load(filepath.Join(m.Root, sources.Effective))
	return s, err
}

// Apply carries out what Decide has returned for s and r. It returns the Refusal if there is one, and does nothing in a dry run.
func (m Machine) Apply(ctx context.Context, s State, r Request, d Decision) error {
	if d.Refusal != nil || r.DryRun {
		return d.Refusal
	}
	if r.File != nil {
		if err := m.write(s, r, d.File); err != nil {
			return err
		}
	}
	if d.Reboot {
		fmt.Fprintln(m.Progress, "Restarting now.")
		return m.Init.Do(ctx, initctl.Request{Verb: initctl.VerbReboot})
	}
	if r.Try > 0 { // before the network may be gone
		fmt.Fprintf(m.Progress, "The old configuration comes back in %v, unless you run: cairnctl config confirm\n", r.Try)
	}
	return m.reload(ctx, r.Try, s.Status.Reloads)
}

// write saves f, unless somebody else has changed the owner's config file since s.
func (m Machine) write(s State, r Request, f File) error {
	lock := flock.New(filepath.Join(m.Root, sources.Trial+".lock"))
	if err := lock.Lock(); err != nil {
		return err
	}
	defer lock.Close()
	if now, err := sources.Applied(m.Root); err != nil || !bytes.Equal(now.Data, s.Applied.Data) {
		return errors.Join(err, errors.New("nothing is changed: another change of the configuration came first; try again"))
	}
	owner := filepath.Join(m.Root, sources.Owner)
	if r.Try == 0 {
		return atomicfile.Write(owner, f.Data, 0o600)
	}
	if f.afterTrial != nil {
		if err := atomicfile.Write(owner, f.afterTrial, 0o600); err != nil {
			return err
		}
	}
	return atomicfile.Write(filepath.Join(m.Root, sources.Trial), f.Data, 0o600)
}

// Confirm keeps the configuration that is on trial.
func (m Machine) Confirm(ctx context.Context) error {
	st, err := m.Init.Status(ctx)
	if err != nil {
		return err
	}
	document, err := os.ReadFile(filepath.Join(m.Root, sources.Trial))
	if _, noBundle := os.Stat(filepath.Join(m.Root, sources.BundleTrial)); err != nil && noBundle == nil {
		return errors.New("the config on trial is that of a bundle, and the machine confirms it by itself; see `cairnctl help bundles`")
	}
	if errors.Is(err, fs.ErrNotExist) || st.Config == nil {
		return errors.New("no configuration is on trial; `cairnctl config show` prints the one that runs")
	}
	if err == nil {
		err = atomicfile.Write(filepath.Join(m.Root, sources.Owner), document, 0o600)
	}
	if err != nil {
		return err
	}
	return m.reload(ctx, 0, st.Config.Reloads)
}

// reload has init read the configuration, and waits for the result. before counts init's earlier reloads.
func (m Machine) reload(ctx context.Context, try time.Duration, before int) error {
	ctx, cancel := context.WithTimeout(ctx, reloadLimit)
	defer cancel()
	if err := m.Init.Do(ctx, initctl.Request{Verb: initctl.VerbReload, Try: try}); err != nil {
		return err
	}
	var after status.Config
	if err := retry.Poll(ctx, 100*time.Millisecond, func(ctx context.Context) bool {
		if st, err := m.Init.Status(ctx); err == nil && st.Config != nil {
			after = *st.Config
		}
		return after.Reloads > before
	}); err != nil {
		return fmt.Errorf("init has not applied the configuration yet; see the console: %w", err)
	}
	if after.ReloadError != "" {
		return fmt.Errorf("%s\nThe config file stays in place; apply a fixed one", after.ReloadError)
	}
	return nil
}
