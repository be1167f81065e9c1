//go:build linux

package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/apply"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/config/change"
)

const applyLong = `Make FILE this machine's /var/lib/cairn/config.yaml, and apply it now. The seed and config.d are merged with it, as at a boot.
Without FILE the command applies the files that are there. It prints what changes and what restarts; pods keep running.

With --try the old configuration comes back after that time, or at the next boot, unless you run "cairnctl config confirm".
Use it for a change that could cut you off.`

func applyConfigCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "apply [FILE]", Short: "Change the configuration of this machine while it runs", Long: applyLong,
		Example: "  cairnctl config apply config.yaml --dry-run\n  cairnctl --node till-07 config apply config.yaml --try 5m",
		Args:    usage(cobra.MaximumNArgs(1)),
	}
	var r apply.Request
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "only print what would happen")
	cmd.Flags().BoolVar(&r.MayReboot, "reboot", false, "restart the machine if a key needs that")
	cmd.Flags().DurationVar(&r.Try, "try", 0, "go back after this time unless confirmed, such as 5m")
	var state apply.State
	var d apply.Decision
	printPlan := show(cmd, func(ctx context.Context, files []string) (p change.Plan, err error) {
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
		return d.Plan, err
	}, printChange).RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		canTry := len(args) != 0 && r.Try >= 10*time.Second && r.Try <= 24*time.Hour
		if cmd.Flags().Changed("try") && !canTry {
			return usageError{errors.New("--try needs a FILE, and a time from 10s to 24h")}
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

func printChange(w io.Writer, p change.Plan) error {
	lines := slices.Clone(p.Changes)
	switch {
	case len(p.Reboot) > 0:
		lines = append(lines, "The machine must restart for "+strings.Join(p.Reboot, ", ")+".")
	case len(p.Changes) == 0:
		lines = append(lines, "No setting differs.")
	case len(p.Restart) > 0:
		lines = append(lines, "These processes restart: "+strings.Join(p.Restart, ", ")+".")
	}
	return printLines(w, lines)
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
