// Package apply changes the configuration of a machine while it runs. Observe looks at the machine, Decide says what must happen, and a
// Machine does it. Init applies the keys.
package apply

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/change"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

// Request is what the owner asks for.
type Request struct {
	// File is merged into the owner's config file. If it is nil, the files that the machine has are applied.
	File *config.Source
	// Replace makes File the owner's config file, and drops what it does not name.
	Replace bool
	// Try is the time after which the old configuration comes back, unless the owner confirms the new one. 0 is no trial.
	Try       time.Duration
	MayReboot bool
	DryRun    bool
}

// State is the machine before the change.
type State struct {
	Root      string // of its files; "/" except in tests
	Status    status.Config
	Processes []string
	Running   *config.Config
	Applied   config.Source // the owner's config file, not the one on trial
	// Sources are what its next boot would read, and Warnings what is wrong with finding them.
	Sources  []config.Source
	Warnings []string
	// Encrypted and InMemory describe its data partition.
	Encrypted, InMemory bool
}

// Decision is the way to the new configuration.
type Decision struct {
	Plan     change.Plan
	Warnings []string
	File     File
	// Refusal says why the Request does not allow the Plan. It is nil for a dry run.
	Refusal error
	// Reboot says that only a boot applies the Plan.
	Reboot bool
}

// Decide checks the new configuration and returns the way to it. It reads what the machine knows of its cluster, and changes nothing.
// The Decision has its Warnings also after an error.
func Decide(s State, r Request) (d Decision, err error) {
	onTrial := s.Status.TryEndsS > 0
	all := s.Sources
	switch {
	case r.File == nil && onTrial:
		return d, errors.New("a configuration is on trial; run `cairnctl config confirm`, or give a FILE")
	case r.File != nil && len(r.File.Data) == 0: // as from a pipe that has failed
		return d, errors.New("nothing is changed: the config file is empty; to remove all settings, give --replace and one that has only a comment")
	case r.File != nil:
		if d.File, err = nextFile(s, r); err != nil {
			return d, fmt.Errorf("nothing is changed:\n%w", err)
		}
		all = sources.WithOwners(all, s.Root, d.File.Source)
	}
	d.Warnings = slices.Concat(s.Warnings, d.File.warnings)
	if onTrial {
		d.Warnings = append(d.Warnings, "this ends the trial that is running")
	}
	d.Warnings = append(d.Warnings, config.Warnings(all).Lines()...)
	to, _, err := config.Merge(all)
	if err != nil {
		return d, fmt.Errorf("nothing is changed:\n%w", d.File.explain(s, r, err))
	}
	if err := checkEncryption(s, to); err != nil {
		return d, fmt.Errorf("nothing is changed: %w", err)
	}
	if err := change.Check(s.Root, s.Running, to); err != nil && s.Status.Idle == "" { // an idle machine runs with only a part of its files
		return d, fmt.Errorf("nothing is changed:\n%w", err)
	}
	d.Plan = change.Between(s.Running, to)
	d.Plan.Restart = slices.DeleteFunc(d.Plan.Restart, func(name string) bool { return !slices.Contains(s.Processes, name) })
	writesFiles := slices.ContainsFunc(d.Plan.Changes, func(line string) bool { return strings.HasPrefix(line, "+ write_files") })
	if r.Try > 0 && writesFiles {
		d.Warnings = append(d.Warnings, "a trial does not take back what write_files writes, unless the old configuration writes the same file")
	}
	if r.Try > 0 {
		var warning string
		if d.File.afterTrial, warning = afterTrial(s, to); warning != "" {
			d.Warnings = append(d.Warnings, warning)
		}
	}
	if s.Status.Idle != "" {
		d.Plan.Reboot = []string{"becoming a node"}
	}
	d.Reboot = len(d.Plan.Reboot) > 0
	d.Refusal = refusal(s, r, d.Reboot)
	return d, nil
}

func refusal(s State, r Request, needsReboot bool) error {
	switch {
	case r.DryRun:
	case r.Try > 0 && s.Status.Problem != "":
		return errors.New("nothing is changed: the files that a trial would go back to are wrong")
	case needsReboot && r.Try > 0:
		return errors.New("nothing is changed: a restart would end the trial; apply these keys without --try")
	case needsReboot && !r.MayReboot:
		return errors.New("nothing is changed: give --reboot if the machine may restart")
	}
	return nil
}

// checkEncryption refuses a configuration that a restart could not make true.
func checkEncryption(s State, next *config.Config) error {
	switch wanted := next.Cairn.Encryption.Wanted(); {
	case s.Status.Idle == status.IdleUnencrypted && s.InMemory: // with its disk mounted, the key can be taken back
		return errors.New("this machine cannot encrypt, and so keeps nothing on its disk; fix seed/config.yaml, and restart it")
	case wanted && !s.Encrypted:
		return errors.New("cairn.encryption: a data partition that is in use cannot be encrypted; see `cairnctl help encryption`")
	case s.Encrypted && !wanted:
		return errors.New("cairn.encryption: an encrypted machine needs tpm or tang; to end the encryption, restore a backup on a new image")
	}
	return nil
}
