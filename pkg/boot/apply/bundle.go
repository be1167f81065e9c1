package apply

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// ErrOnTrial says that the owner tries a configuration. A bundle waits for the end of that.
var ErrOnTrial = errors.New("another configuration is on trial")

// DecideBundle checks the config file of a bundle, and returns what is to become sources.Bundle. If the machine has that, it returns nil.
func DecideBundle(s State, text []byte) ([]byte, error) {
	if s.Status.TryEndsS > 0 {
		return nil, ErrOnTrial
	}
	_, own, after := sources.AroundBundle(s.Sources, s.Root)
	next, err := keepKeys(own, config.Source{Name: "the bundle's config", Data: text})
	if err != nil || bytes.Equal(next.Data, own.Data) && s.Status.Problem == "" {
		return nil, err
	}
	if overridden := config.Overridden(next, after); len(overridden) > 0 {
		return nil, overridden
	}
	s.Sources = sources.WithBundle(s.Sources, s.Root, next.Data)
	d, err := Decide(s, Request{DryRun: true})
	switch {
	case err != nil:
		return nil, err
	case s.Status.Problem != "":
		return nil, errors.New("the machine's own config files are wrong; see `cairnctl status` there")
	case d.Reboot:
		return nil, fmt.Errorf("only a boot applies %s", strings.Join(d.Plan.Reboot, ", "))
	}
	for _, line := range d.Plan.Changes {
		if strings.HasPrefix(line[len("+ "):], "cairn.fleet") {
			return nil, errors.New("a bundle cannot change cairn.fleet")
		}
	}
	return next.Data, nil
}

// keepKeys gives next the SSH keys of the bundle before it, unless it names its own. Otherwise the keys of the machine's other files would
// count again, and with them those that a bundle has removed.
func keepKeys(before, next config.Source) (config.Source, error) {
	const key = "ssh_authorized_keys"
	if config.Origin([]config.Source{before}, key) == "" || config.Origin([]config.Source{next}, key) != "" {
		return next, nil
	}
	keys, err := json.Marshal(map[string][]string{key: append([]string{}, config.Salvage([]config.Source{before}).SSHAuthorizedKeys...)})
	if err != nil {
		return next, err
	}
	patched, err := config.Patch(nil, next, config.Source{Name: before.Name, Data: keys})
	next.Data = patched.Text
	return next, err
}

// TryBundle puts what DecideBundle has returned on trial. Init takes it back after the time try, and so does a restart.
func (m Machine) TryBundle(ctx context.Context, s State, text []byte, try time.Duration) error {
	if err := atomicfile.Write(filepath.Join(m.Root, sources.BundleTrial), text, 0o600); err != nil {
		return err
	}
	return m.reload(ctx, try, s.Status.Reloads)
}

// EndBundleTrial keeps the bundle's config file that is on trial, or goes back to the one before.
func (m Machine) EndBundleTrial(ctx context.Context, s State, keep bool) error {
	if _, err := os.Stat(filepath.Join(m.Root, sources.Trial)); err == nil { // the reload would end that too
		return ErrOnTrial
	}
	if keep {
		text, err := os.ReadFile(filepath.Join(m.Root, sources.BundleTrial))
		if err == nil {
			err = atomicfile.Write(filepath.Join(m.Root, sources.Bundle), text, 0o600)
		}
		if err != nil {
			return err
		}
	}
	return m.reload(ctx, 0, s.Status.Reloads)
}
