//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
	"github.com/cairn-os/cairn/pkg/upgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

const upgradeLong = `Upgrade this machine to another release of Cairn.

The command writes the release to the inactive slot, reads it back and compares it with its signed digests. Then the machine
restarts into it, on trial. If the new release does not start, or is not healthy in time (cairn.health in the
configuration), the machine rolls back to the old release and does not take the failed version again.

After an interruption, also by a power cut, the upgrade continues by itself. It then waits for the window of
cairn.upgrade.window before it restarts the machine. "cairnctl upgrade cancel" ends it.

To download now and restart later, use --prepare and then --restart. The restart needs no network.

The machine refuses a release that lacks a driver which it uses. To upgrade all the same, name the drivers or their sets
with --drop-drivers.

Without --to it takes the newest version of the machine's channel. Without --source it takes cairn.upgrade.source. A source
is https://HOST/PATH, http://HOST/PATH, or file:///PATH for a USB drive.`

func upgradeCommand(n node) *cobra.Command {
	var q upgrade.Request
	var dry bool
	cmd := &cobra.Command{
		Use: "upgrade", Short: "Upgrade this machine to another release, and look at upgrades", Long: upgradeLong,
		Example: "  cairnctl upgrade --dry-run\n  cairnctl upgrade\n  cairnctl upgrade --to 1.4.0 --source file:///mnt/release --no-reboot\n" +
			"  cairnctl upgrade --prepare && cairnctl upgrade --restart\n  cairnctl upgrade --drop-drivers graphics,sound",
		Args: usage(cobra.NoArgs),
	}
	cmd.Flags().StringVar(&q.Version, "to", "", "`VERSION` to upgrade to; empty: the newest of the channel")
	cmd.Flags().StringVar(&q.Source, "source", "", "`URL` of the release directory; empty: the configured one")
	cmd.Flags().BoolVar(&q.NoReboot, "no-reboot", false, "don't restart: the trial begins whenever the machine starts again")
	cmd.Flags().BoolVar(&q.Prepare, "prepare", false, "only write and verify the inactive slot")
	cmd.Flags().BoolVar(&q.Restart, "restart", false, "restart into the release that --prepare has written")
	cmd.Flags().StringSliceVar(&q.DropDrivers, "drop-drivers", nil, "accept that the release lacks these `DRIVERS` in use: modules, driver sets, or all")
	cmd.Flags().BoolVar(&dry, "dry-run", false, "only describe what it would do, and how much it would download")
	cmd.MarkFlagsMutuallyExclusive("prepare", "restart")
	cmd.MarkFlagsMutuallyExclusive("prepare", "no-reboot")
	cmd.MarkFlagsMutuallyExclusive("source", "restart")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "restart")
	// The result of a trial quotes the output of the owner's probes and commands.
	cmd.AddCommand(n.withoutSecrets(upgradeStatusCommand(n)), upgradeCancelCommand(n), n.withoutSecrets(upgradeHistoryCommand(n)),
		n.withoutSecrets(upgradeQuarantineCommand(n)))
	return show(cmd, func(ctx context.Context, _ []string) (upgrade.Plan, error) {
		c := machineapi.NewClient(n.daemon)
		if dry {
			plan, err := c.PlanUpgrade(ctx, q)
			return plan, explain(err)
		}
		bar := progressBar{w: cmd.ErrOrStderr(), terminal: isTerminal(cmd.ErrOrStderr())}
		plan, err := c.Upgrade(ctx, q, bar.show)
		bar.end()
		switch {
		case errors.Is(err, machineapi.ErrRestarts): // before it sent the plan
			return plan, nil
		case ctx.Err() != nil:
			return plan, errors.New("interrupted; the upgrade continues: see \"cairnctl upgrade status\", or end it with \"cairnctl upgrade cancel\"")
		case initctl.HungUp(err), errors.Is(err, io.ErrUnexpectedEOF):
			return plan, errors.New("cairnd or the machine restarted during the upgrade; \"cairnctl upgrade status\" shows how it continues")
		}
		return plan, explain(err)
	}, func(w io.Writer, plan upgrade.Plan) error {
		text := fmt.Sprintf("The machine restarts into version %s, on trial. \"cairnctl upgrade status\" shows the result.\n", plan.To.Version)
		switch {
		case dry:
			text = plan.String()
		case plan.Current:
			text = fmt.Sprintf("This machine runs %s already.\n", plan.To.Version)
		case plan.To.Version == "":
			text = "The machine restarts into the new version, on trial. \"cairnctl upgrade status\" shows the result.\n"
		case q.Prepare:
			text = fmt.Sprintf("Version %s is written and verified. \"cairnctl upgrade --restart\" restarts into it, on trial.\n", plan.To.Version)
		case q.NoReboot:
			text = fmt.Sprintf("Version %s runs, on trial, when the machine starts again: \"cairnctl reboot\".\n", plan.To.Version)
		}
		_, err := io.WriteString(w, text)
		return err
	})
}

func upgradeStatusCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use: "status", Short: "Show the running release, the trial, and the result of the last upgrade",
		Example: "  cairnctl upgrade status\n  cairnctl upgrade status --output json",
		Args:    usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) (upgrade.Status, error) { return n.upgradeStatus(ctx) }, printUpgradeStatus)
}

func (n node) upgradeStatus(ctx context.Context) (upgrade.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	st, err := machineapi.NewClient(n.daemon).UpgradeStatus(ctx)
	return st, explain(err)
}

func printUpgradeStatus(w io.Writer, st upgrade.Status) error {
	t := table.New(w)
	table.Printf(t, "Running\t%s, Kubernetes %s, slot %s (%s)\n", st.Running.Version, st.Running.Kubernetes, st.Slot, st.Standing())
	if st.Trial != "" && st.Trial != st.Slot {
		table.Printf(t, "Next start\tslot %s, on trial\n", st.Trial)
	}
	if st.Doing != "" {
		table.Printf(t, "Now\t%s\n", st.Doing)
	}
	if st.Progress != nil {
		table.Printf(t, "Progress\t%s\n", st.Progress)
	}
	if st.Judging != nil {
		table.Printf(t, "Trial\t%s, %v left\n", st.Judging.Text, st.Judging.Left.Round(1e9))
	}
	if st.Order != nil {
		table.Printf(t, "Roll-out\t%s wants version %s (%s)\n", st.Order.Upgrade, st.Order.Version, st.Order.Step)
	}
	if st.Requested != nil {
		table.Printf(t, "Requested\t%s\n", st.Requested)
	}
	if st.Open != nil {
		table.Printf(t, "Upgrade\t%s\n", st.Open)
	}
	for _, q := range st.Held {
		table.Printf(t, "Quarantine\t%s: %s\n", q.Version, q.Reason)
	}
	if st.Problem != "" {
		table.Printf(t, "Problem\t%s\n", st.Problem)
	}
	if err := t.Flush(); err != nil || st.Last == nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\nThe last upgrade:\n%s", st.Last.Describe())
	return err
}

func upgradeCancelCommand(n node) *cobra.Command {
	var why string
	cmd := &cobra.Command{
		Use: "cancel", Short: "Cancel the upgrade that is under way",
		Long: `Cancel the upgrade that is under way or waits to continue. The running release stays.

The machine does not take the version again from its channel. It takes a newer one, or this one after "cairnctl upgrade". If
the new release is on trial already, use "cairnctl rollback" instead.`,
		Example: "  cairnctl upgrade cancel --reason 'not before Christmas'",
		Args:    usage(cobra.NoArgs),
	}
	cmd.Flags().StringVar(&why, "reason", "by command", "`TEXT` to keep in the history")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := machineapi.NewClient(n.daemon).CancelUpgrade(cmd.Context(), why); err != nil {
			return explain(err)
		}
		_, err := io.WriteString(cmd.OutOrStdout(), "The upgrade is cancelled.\n")
		return err
	}
	return cmd
}

func upgradeHistoryCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use: "history [ID]", Short: "List the last upgrades, or show one with all details",
		Example:           "  cairnctl upgrade history\n  cairnctl upgrade history 000012-1.4.0",
		Args:              usage(cobra.MaximumNArgs(1)),
		ValidArgsFunction: completeArgument(n.attemptIDs),
	}, func(ctx context.Context, args []string) (any, error) { // a list, or one
		all, err := n.attempts(ctx)
		if err != nil || len(args) == 0 {
			return all, err
		}
		i := slices.IndexFunc(all, func(a history.Attempt) bool { return a.ID == args[0] })
		if i < 0 {
			return nil, fmt.Errorf("no upgrade %s is kept; see 'cairnctl upgrade history'", args[0])
		}
		return all[i], nil
	}, func(w io.Writer, found any) error {
		text := ""
		switch found := found.(type) {
		case history.Attempt:
			text = found.Describe()
		case []history.Attempt:
			text = history.Table(found)
		}
		_, err := io.WriteString(w, text)
		return err
	})
}

func (n node) attempts(ctx context.Context) ([]history.Attempt, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	all, err := machineapi.NewClient(n.daemon).Attempts(ctx)
	return all, explain(err)
}

func (n node) attemptIDs(ctx context.Context) (ids []string) {
	all, _ := n.attempts(ctx) // no answer: no names
	for _, a := range all {
		ids = append(ids, a.ID)
	}
	return ids
}

func upgradeQuarantineCommand(n node) *cobra.Command {
	var release string
	cmd := &cobra.Command{
		Use: "quarantine", Short: "List the versions that failed here, or allow one again",
		Long:    "List the versions that failed on this machine. It does not try them again until you allow it with --clear.",
		Example: "  cairnctl upgrade quarantine\n  cairnctl upgrade quarantine --clear 1.4.0",
		Args:    usage(cobra.NoArgs),
	}
	cmd.Flags().StringVar(&release, "clear", "", "allow `VERSION` again")
	completeFlag(cmd, "clear", func(ctx context.Context) (versions []string) {
		st, _ := n.upgradeStatus(ctx) // no status: no names
		for _, q := range st.Held {
			versions = append(versions, q.Version)
		}
		return versions
	})
	return show(cmd, func(ctx context.Context, _ []string) ([]history.Quarantine, error) {
		if release != "" {
			if err := machineapi.NewClient(n.daemon).ClearQuarantine(ctx, release); err != nil {
				return nil, explain(err)
			}
		}
		st, err := n.upgradeStatus(ctx)
		return st.Held, err
	}, func(w io.Writer, held []history.Quarantine) error {
		_, err := io.WriteString(w, history.QuarantineTable(held))
		return err
	})
}

const rollbackLong = `Roll back to the previous release.

If the running release is on trial, this ends the trial at once. If it is confirmed, the machine restarts into the release
before it, on trial: if that is not healthy, the machine comes back. The machine does not take the version that it leaves
again until you allow it with "cairnctl upgrade quarantine --clear VERSION".`

func rollbackCommand(n node) *cobra.Command {
	var why string
	cmd := &cobra.Command{
		Use: "rollback", Short: "Roll back to the previous release", Long: rollbackLong,
		Example: "  cairnctl rollback\n  cairnctl rollback --reason 'the receipt printer does not print'",
		Args:    usage(cobra.NoArgs),
	}
	cmd.Flags().StringVar(&why, "reason", "by command", "`TEXT` to keep in the history")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		hint := time.AfterFunc(3*time.Second, func() {
			fmt.Fprintln(cmd.ErrOrStderr(), "Pods move to other machines first, which may take five minutes.")
		})
		defer hint.Stop()
		restart, err := machineapi.NewClient(n.daemon).RollBack(cmd.Context(), why)
		if initctl.HungUp(err) {
			restart, err = true, nil // the machine went down before it answered
		}
		if err != nil {
			return explain(err)
		}
		text := "The machine restarts into the release before.\n"
		if !restart {
			text = "The new release does not start any more. The running release stays.\n"
		}
		_, err = io.WriteString(cmd.OutOrStdout(), text)
		return err
	}
	return cmd
}

// progressBar shows an upgrade's progress: on a terminal in one line that changes, elsewhere in a line every few seconds.
// A command that is given to ssh has no terminal.
type progressBar struct {
	w        io.Writer
	terminal bool
	lines    progressPace
	width    int // of the line on the terminal
}

func (b *progressBar) show(p upgrade.Progress) {
	if !b.terminal {
		if b.lines.due(p.Name()) {
			fmt.Fprintln(b.w, p)
		}
		return
	}
	line := p.Name()
	if p.Total > 0 {
		const cells = 30
		full := int(cells * p.Done / p.Total)
		line = fmt.Sprintf("%-24s [%s%s] %3d %%  %s downloaded", p.Name(), strings.Repeat("#", full), strings.Repeat(".", cells-full),
			100*p.Done/p.Total, history.Bytes(p.Transfer.Downloaded))
	}
	fmt.Fprintf(b.w, "\r%-*s", b.width, line)
	b.width = len(line)
}

func (b *progressBar) end() {
	if b.terminal && b.width > 0 {
		fmt.Fprintln(b.w)
	}
}
