//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup/send"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/status"
)

const sendLong = `Send a backup to the target of cairn.backup now, and then remove this machine's backups that exceed the retention.
The machine runs this command by itself on the schedule of cairn.backup.`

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
	return show(cmd, func(ctx context.Context, _ []string) (*status.SentBackup, error) {
		c, err := n.effectiveConfig()
		if err != nil {
			return nil, err
		}
		return send.Sender{Root: n.root, Config: c, Write: n.backedUp(io.Discard).Write}.Send(ctx)
	}, func(w io.Writer, sent *status.SentBackup) error {
		warn(cmd, sent.Warnings)
		_, err := fmt.Fprintf(w, "Sent %s, %.1f MB, to %s.\n", sent.Name, float64(sent.Bytes)/1e6, sent.Target)
		return err
	})
}
