package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

const checkLong = `Check a machine's configuration as its boot would. The command prints every problem as file:line: path: what is wrong.

Several files are the sources of one machine, and later ones win. cloud-init's network-config and meta-data must have these
names. On a machine, give no file to check what its next boot will read.

The command sends nothing anywhere, so you can run it on a workstation.`

// checked is the result of "config check".
type checked struct {
	OK       bool     `json:"ok"`
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// BackupRecipients can decrypt the machine's backups.
	BackupRecipients config.Recipients `json:"backup_recipients,omitzero"`
}

func checkConfigCommand(root string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "check [FILE...]", Short: "Check cloud-configs as a node would, on any machine", Long: checkLong,
		Example: "  cairnctl config check config.yaml\n  cairnctl config check config.yaml config.d/*.yaml\n  cairnctl config check",
	}
	return show(cmd, func(_ context.Context, files []string) (c checked, err error) {
		var all []config.Source
		if len(files) > 0 {
			all, err = readSources(files)
		} else {
			all, c.Warnings, err = nextSources(root)
		}
		if err != nil {
			return c, err
		}
		c.Warnings = append(c.Warnings, config.Warnings(all).Lines()...)
		merged, _, err := config.Merge(all)
		if err == nil && merged.EffectiveRole() != config.RoleWitness {
			c.BackupRecipients = merged.BackupRecipients()
		}
		problems, ok := errors.AsType[config.Problems](err)
		if !ok && err != nil {
			return c, err
		}
		for _, p := range problems {
			if p.Incomplete && len(files) > 0 {
				c.Warnings = append(c.Warnings, p.String()+". The machine joins no cluster unless another source gives it")
			} else {
				c.Problems = append(c.Problems, p.String())
			}
		}
		if c.OK = len(c.Problems) == 0; !c.OK {
			return c, finding{errors.New("a machine would refuse this configuration")}
		}
		return c, nil
	}, func(w io.Writer, c checked) error {
		warn(cmd, c.Warnings)
		if !c.OK {
			return printLines(cmd.ErrOrStderr(), c.Problems)
		}
		for _, line := range c.BackupRecipients.Lines() {
			fmt.Fprintln(cmd.ErrOrStderr(), "note:", line)
		}
		_, err := fmt.Fprintln(w, "ok")
		return err
	})
}

// nextSources returns what the machine's next boot reads.
func nextSources(root string) ([]config.Source, []string, error) {
	if _, err := os.Stat(filepath.Join(root, sources.Dir)); err != nil {
		return nil, nil, usageError{errors.New("name the files to check, or run this as root on a Cairn machine")}
	}
	return sources.Next(root)
}

func readSources(files []string) ([]config.Source, error) {
	var all []config.Source
	for _, file := range files {
		if file == "-" {
			file = "/dev/stdin"
		}
		s, err := config.ReadSource(file)
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}

const migrateLong = `Print the Cairn config file for the cloud-config of a k3OS or Kairos machine. Arguments and variables of k3s, its
config.yaml, connman's settings and Kairos's stages become Cairn's keys. Warnings name what is left out. Comments are not
kept. Errors name what you must change first.

Several files are the sources of one machine, and later ones win.`

func migrateConfigCommand() *cobra.Command {
	return &cobra.Command{
		Use: "migrate FILE...", Short: "Print the Cairn config file for one of k3OS or Kairos", Long: migrateLong,
		Example: "  cairnctl config migrate k3os.yaml > config.yaml\n  cairnctl config migrate kairos.yaml > config.yaml",
		Args:    usage(cobra.MinimumNArgs(1)),
		RunE: func(cmd *cobra.Command, files []string) error {
			all, err := readSources(files)
			if err != nil {
				return err
			}
			c, warnings, err := config.Migrate(all)
			warn(cmd, warnings)
			if err != nil {
				return err
			}
			text, err := c.Marshal()
			if err != nil {
				return err
			}
			if _, err := cmd.OutOrStdout().Write(text); err != nil {
				return err
			}
			if _, _, err := config.Merge([]config.Source{{Name: "output", Data: text}}); err != nil {
				return fmt.Errorf("the config file is written, but Cairn asks more of its own than of another system's; fix this in it:\n%w", err)
			}
			return nil
		},
	}
}

func warn[S ~[]T, T any](cmd *cobra.Command, warnings S) {
	for _, w := range warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", w)
	}
}

// printLines prints one item a line.
func printLines[T any](w io.Writer, lines []T) error {
	for _, line := range lines {
		if _, err := fmt.Fprintln(w, line); err != nil {
			return err
		}
	}
	return nil
}
