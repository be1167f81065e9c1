//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup/send"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

const sendLong = `Send a backup to the target of cairn.backup now, and then remove this machine's backups that exceed the retention.
The machine runs this command by itself on the schedule of cairn.backup.

A server with a new cluster sets its backups aside if the target holds those of the server that it seems to replace. Restore
that one's, or give --new-cluster once.`

// targetCommands are the subcommands of "backup" that use the target of cairn.backup.
func targetCommands(n node) []*cobra.Command {
	fetcher := func() target.Fetcher { return send.Fetcher(n.root, time.Now()) }
	return []*cobra.Command{sendBackupCommand(n), listBackupsCommand(n.root), fetchBackupCommand(n.root, fetcher)}
}

func sendBackupCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "send", Short: "Send a backup to the target of cairn.backup now", Long: sendLong,
		Example: "  cairnctl backup send",
		Args:    usage(cobra.NoArgs),
	}
	rate := cmd.Flags().String("rate-limit", "", "send at most `RATE` a second, such as 500KiB or 2Mbit (default: cairn.backup.rate_limit)")
	newCluster := cmd.Flags().Bool("new-cluster", false, "let this cluster's backups supersede those of the cluster before it")
	return show(cmd, func(ctx context.Context, _ []string) (*status.SentBackup, error) {
		if _, err := parseRateFlag(*rate); err != nil {
			return nil, err
		}
		c, err := n.effectiveConfig()
		if err != nil {
			return nil, err
		}
		c.Cairn.Backup.RateLimitText = cmp.Or(*rate, c.Cairn.Backup.RateLimitText)
		return send.Sender{Root: n.root, Config: c, Write: n.backedUp(io.Discard).Write, NewCluster: *newCluster}.Send(ctx)
	}, func(w io.Writer, sent *status.SentBackup) error {
		warn(cmd, sent.Warnings)
		_, err := fmt.Fprintf(w, "Sent %s, %.1f MB, to %s.\n", sent.Name, float64(sent.Bytes)/1e6, sent.Target)
		printOmissions(w, sent.LeftOut, sent.Recipients)
		if sent.Predecessor != "" {
			fmt.Fprintln(w, problem.BackupSetAside.New("", "It is set aside, because the target holds %s of the cluster before", sent.Predecessor))
		}
		return err
	})
}
