//go:build linux

package main

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/apply"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/config/change"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

const applyLong = `Merge FILE into this machine's /var/lib/cairn/config.yaml, and apply that now. What FILE does not name stays as it is.
Without FILE the command applies the files that are there. It prints what changes and what restarts; pods keep running.

A list in FILE replaces the old list, as ssh_authorized_keys does. Files, commands, arguments and the like are added to theirs; see
"cairnctl help config". To drop keys, edit what "cairnctl config print" prints, and apply it with --replace.

With --try the old configuration comes back after that time, or at the next boot, unless you run "cairnctl config confirm".
Use it for a change that could cut you off.`

func applyConfigCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "apply [FILE]", Short: "Change the configuration of this machine while it runs", Long: applyLong,
		Example: "  cairnctl config apply config.yaml --dry-run\n  cairnctl config apply config.yaml --replace\n  cairnctl --node till-07 config apply config.yaml --try 5m",
		Args:    usage(cobra.MaximumNArgs(1)),
	}
	var r apply.Request
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only print what would happen")
	cmd.Flags().BoolVar(&r.Replace, "replace", false, "make FILE the whole applied file, and drop the keys that it lacks")
	cmd.Flags().BoolVar(&r.MayReboot, "reboot", false, "restart the machine if a key needs that")
	cmd.Flags().DurationVar(&r.Try, "try", 0, "go back after this time unless confirmed, such as 5m")
	var state apply.State
	var d apply.Decision
	printPlan := show(cmd, func(ctx context.Context, files []string) (p configChange, err error) {
		if state, err = n.applier(cmd).Observe(ctx); err != nil {
			return p, err
		}
		given, err := readSources(files)
		if err != nil {
			return p, err
		}
		if len(given) > 0 {
			r.File = &given[0]
		}
		d, err = apply.Decide(state, r)
		warn(cmd, d.Warnings)
		return configChange{d.Plan, d.File.Dropped, d.File.Extended, d.File.Overridden.Lines()}, err
	}, printChange).RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		canTry := len(args) != 0 && r.Try >= 10*time.Second && r.Try <= 24*time.Hour
		if cmd.Flags().Changed("try") && !canTry {
			return usageError{errors.New("--try needs a FILE, and a time from 10s to 24h")}
		}
		if r.Replace && len(args) == 0 {
			return usageError{errors.New("--replace needs a FILE")}
		}
		if err := printPlan(cmd, args); err != nil { // first: the change may end the ssh session
			return err
		}
		return n.applier(cmd).Apply(cmd.Context(), state, r, d)
	}
	return cmd
}

func (n node) applier(cmd *cobra.Command) apply.Machine {
	return apply.Machine{Root: n.root, Init: viaInit{initctl.Client{Path: n.init}}, Progress: cmd.ErrOrStderr()}
}

// configChange is what "config apply" shows.
type configChange struct {
	change.Plan
	Dropped    []string `json:"dropped,omitempty"`
	Extended   []string `json:"extended,omitempty"`
	Overridden []string `json:"overridden,omitempty"`
}

func printChange(w io.Writer, p configChange) error {
	lines := slices.Concat(p.Changes, p.Overridden)
	if len(p.Dropped) > 0 {
		lines = append(lines, "The applied file loses: "+strings.Join(p.Dropped, ", ")+".")
	}
	if len(p.Extended) > 0 {
		lines = append(lines, "These lists keep their other entries, which only --replace drops: "+strings.Join(p.Extended, ", ")+".")
	}
	switch {
	case len(p.Reboot) > 0:
		lines = append(lines, "The machine must restart for "+strings.Join(p.Reboot, ", ")+".")
	case len(p.Changes) == 0 && len(p.Overridden) > 0:
		lines = append(lines, "No setting changes, because a later file overrides it.")
	case len(p.Changes) == 0:
		lines = append(lines, "No setting differs.")
	case len(p.Restart) > 0:
		lines = append(lines, "These processes restart: "+strings.Join(p.Restart, ", ")+".")
	}
	return printLines(w, lines)
}

const printLong = `Print this machine's /var/lib/cairn/config.yaml, the file that "cairnctl config apply" changes. It has secrets in clear.
It lacks what only the seed or config.d says, and what is on trial; "cairnctl config show" lists all settings.`

func printConfigCommand(n node) *cobra.Command {
	return &cobra.Command{
		Use: "print", Short: "Print the applied config file with its secrets, to edit it", Long: printLong,
		Example: "  cairnctl config print > config.yaml\n  cairnctl --node till-07 config print > till-07.yaml",
		Args:    usage(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := os.Stat(filepath.Join(n.root, sources.Dir)); errors.Is(err, fs.ErrNotExist) {
				return errors.New("this is no Cairn machine; run cairnctl on the node itself, or give --node NAME")
			}
			applied, err := sources.Applied(n.root)
			if err != nil {
				return explain(err)
			}
			if len(applied.Data) == 0 {
				applied.Data = []byte("# No config file has been applied to this machine.\n")
			}
			_, err = cmd.OutOrStdout().Write(applied.Data)
			return err
		},
	}
}

func confirmConfigCommand(n node) *cobra.Command {
	return &cobra.Command{
		Use: "confirm", Short: "Keep the configuration that is on trial", Example: "  cairnctl config confirm", Args: usage(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := n.applier(cmd).Confirm(cmd.Context())
			if err == nil {
				cmd.Println("The configuration is confirmed.")
			}
			return err
		},
	}
}
