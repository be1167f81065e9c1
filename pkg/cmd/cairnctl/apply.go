//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/change"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const applyLong = `Make FILE this machine's /var/lib/cairn/config.yaml, and apply it now. The seed and config.d are merged with it, as at a boot.
Without FILE the command applies the files that are there. It prints what changes and what restarts; pods keep running.

With --try the old configuration comes back after that time, or at the next boot, unless you run "cairnctl config confirm".
Use it for a change that could cut you off.`

// applier is one run of "cairnctl config apply".
type applier struct {
	node
	dryRun, reboot bool
	try            time.Duration
	document       []byte // nil without FILE
	before         status.Config
}

func applyConfigCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "apply [FILE]", Short: "Change the configuration of this machine while it runs", Long: applyLong,
		Example: "  cairnctl config apply config.yaml --dry-run\n  cairnctl --node till-07 config apply config.yaml --try 5m",
		Args:    usage(cobra.MaximumNArgs(1)),
	}
	a := &applier{node: n}
	cmd.Flags().BoolVar(&a.dryRun, "dry-run", false, "only print what would happen")
	cmd.Flags().BoolVar(&a.reboot, "reboot", false, "restart the machine if a key needs that")
	cmd.Flags().DurationVar(&a.try, "try", 0, "go back after this time unless confirmed, such as 5m")
	printPlan := show(cmd, func(ctx context.Context, args []string) (change.Plan, error) { return a.plan(cmd, args) }, printChange).RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		canTry := len(args) != 0 && a.try >= 10*time.Second && a.try <= 24*time.Hour
		if cmd.Flags().Changed("try") && !canTry {
			return usageError{errors.New("--try needs a FILE, and a time from 10s to 24h")}
		}
		if err := printPlan(cmd, args); err != nil || a.dryRun {
			return err
		}
		return a.apply(cmd)
	}
	return cmd
}

// plan checks the configuration, and returns the way to it. Afterwards a.reboot says whether the machine must restart.
func (a *applier) plan(cmd *cobra.Command, args []string) (p change.Plan, err error) {
	st, err := a.status(cmd.Context())
	if err != nil {
		return p, err
	}
	if st.Config == nil {
		return p, errors.New("the machine has not read its configuration yet")
	}
	a.before = *st.Config
	all, warnings, err := nextSources(a.root)
	if err != nil {
		return p, err
	}
	switch {
	case len(args) == 0 && a.before.TryEndsS > 0:
		return p, errors.New("a configuration is on trial; run `cairnctl config confirm`, or give a FILE")
	case len(args) > 0:
		given, err := readSources(args)
		if err != nil {
			return p, err
		}
		if len(given[0].Data) == 0 { // as from a pipe that has failed
			return p, errors.New("nothing is changed: the config file is empty; to remove all settings, give one that has only a comment")
		}
		if a.before.TryEndsS > 0 {
			warnings = append(warnings, "this ends the trial that is running")
		}
		a.document, all = given[0].Data, sources.WithOwners(all, a.root, given[0])
	}
	warn(cmd, warnings)
	warn(cmd, config.Warnings(all))
	to, _, err := config.Merge(all)
	if err != nil {
		return p, fmt.Errorf("nothing is changed:\n%w", err)
	}
	if err := a.checkEncryption(to, a.before); err != nil {
		return p, fmt.Errorf("nothing is changed: %w", err)
	}
	from, err := config.Load(filepath.Join(a.root, sources.Effective))
	if err != nil {
		return p, err
	}
	if err := change.Check(a.root, from, to); err != nil && a.before.Idle == "" { // an idle machine runs with only a part of its files
		return p, fmt.Errorf("nothing is changed:\n%w", err)
	}
	p = change.Between(from, to)
	p.Restart = slices.DeleteFunc(p.Restart, func(name string) bool {
		return !slices.ContainsFunc(st.Processes, func(p status.Process) bool { return p.Name == name })
	})
	if a.try > 0 && slices.ContainsFunc(p.Changes, func(line string) bool { return strings.HasPrefix(line, "+ write_files") }) {
		warn(cmd, []string{"a trial does not take back what write_files writes, unless the old configuration writes the same file"})
	}
	if a.before.Idle != "" {
		p.Reboot = []string{"becoming a node"}
	}
	switch needed := len(p.Reboot) > 0; {
	case a.dryRun:
	case a.try > 0 && a.before.Problem != "":
		return p, finding{errors.New("nothing is changed: the files that a trial would go back to are wrong")}
	case needed && a.try > 0:
		return p, finding{errors.New("nothing is changed: a restart would end the trial; apply these keys without --try")}
	case needed && !a.reboot:
		return p, finding{errors.New("nothing is changed: give --reboot if the machine may restart")}
	default:
		a.reboot = needed
	}
	return p, nil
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

func (a *applier) apply(cmd *cobra.Command) error {
	if a.document != nil {
		path := sources.Owner
		if a.try > 0 {
			path = sources.Trial
		}
		if err := atomicfile.Write(filepath.Join(a.root, path), a.document, 0o600); err != nil {
			return err
		}
	}
	if a.reboot {
		fmt.Fprintln(cmd.ErrOrStderr(), "Restarting now.")
		return a.do(cmd.Context(), initctl.Request{Verb: initctl.VerbReboot})
	}
	if a.try > 0 { // before the network may be gone
		fmt.Fprintf(cmd.ErrOrStderr(), "The old configuration comes back in %v, unless you run: cairnctl config confirm\n", a.try)
	}
	return a.reload(cmd.Context(), a.try, a.before.Reloads)
}

// reload has init read the configuration, and waits for the result. before counts init's earlier reloads.
func (n node) reload(ctx context.Context, try time.Duration, before int) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	init := initctl.Client{Path: n.init} // cairnd may restart meanwhile
	if err := init.Do(ctx, initctl.Request{Verb: initctl.VerbReload, Try: try}); err != nil {
		return explain(err)
	}
	var after status.Config
	if err := retry.Poll(ctx, 100*time.Millisecond, func(ctx context.Context) bool {
		if st, err := init.Status(ctx); err == nil && st.Config != nil {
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

func confirmConfigCommand(n node) *cobra.Command {
	return &cobra.Command{
		Use: "confirm", Short: "Keep the configuration that is on trial", Example: "  cairnctl config confirm", Args: usage(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			st, err := n.status(cmd.Context())
			if err != nil {
				return err
			}
			document, err := os.ReadFile(filepath.Join(n.root, sources.Trial))
			if errors.Is(err, fs.ErrNotExist) || st.Config == nil {
				return errors.New("no configuration is on trial; `cairnctl config show` prints the one that runs")
			}
			if err == nil {
				err = atomicfile.Write(filepath.Join(n.root, sources.Owner), document, 0o600)
			}
			if err == nil {
				err = n.reload(cmd.Context(), 0, st.Config.Reloads)
			}
			if err == nil {
				cmd.Println("The configuration is confirmed.")
			}
			return err
		},
	}
}
