//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
)

const sendLong = `Send a backup to the target of cairn.backup now, and then remove this machine's backups that exceed the retention.
The machine runs this command by itself on the schedule of cairn.backup.`

// replacementAge is how long a machine counts as the possible replacement of a dead one.
const replacementAge = 7 * 24 * time.Hour

// targetCommands are the subcommands of "backup" that use the target of cairn.backup.
func targetCommands(n node) []*cobra.Command {
	return []*cobra.Command{sendBackupCommand(n), listBackupsCommand(n.root), fetchBackupCommand(n.root, n.fetcher)}
}

func (n node) fetcher() fetcher {
	if _, err := os.Stat(filepath.Join(n.root, sources.Effective)); err != nil {
		return fetcher{} // a workstation
	}
	f := fetcher{dir: filepath.Join(n.root, layout.TempDir)} // /root and /tmp are in memory
	f.node, _ = os.Hostname()                                // without it, any name will do
	if _, err := os.Stat(filepath.Join(n.root, sources.Restored)); err == nil {
		return f // it has its predecessor's cluster already
	}
	if r := (schedule.Machine{Root: n.root}).Record(); time.Since(r.Since) < replacementAge {
		f.replacement = r.Installation
	}
	return f
}

func sendBackupCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "send", Short: "Send a backup to the target of cairn.backup now", Long: sendLong,
		Example: "  cairnctl backup send",
		Args:    usage(cobra.NoArgs),
	}
	return show(cmd, func(ctx context.Context, _ []string) (*status.SentBackup, error) { return n.sendBackup(ctx) },
		func(w io.Writer, sent *status.SentBackup) error {
			warn(cmd, sent.Warnings)
			_, err := fmt.Fprintf(w, "Sent %s, %.1f MB, to %s.\n", sent.Name, float64(sent.Bytes)/1e6, sent.Target)
			return err
		})
}

// sendBackup makes one attempt, and notes its result for the status.
func (n node) sendBackup(ctx context.Context) (*status.SentBackup, error) {
	c, err := n.effectiveConfig()
	if err != nil {
		return nil, err
	}
	role := membership.RoleOf(filepath.Join(n.root, membership.Path), membership.Role(c.EffectiveRole()))
	machine := schedule.Machine{Root: n.root, Server: role == membership.Server, Config: c.Cairn.Backup, Zone: time.Local}
	if !c.Cairn.Backup.HasTarget() {
		return nil, target.ErrNone
	}
	if machine.Status(time.Now()).NothingToSend {
		return nil, errors.New("there is nothing to send: no volume on this agent has opted in; see `cairnctl help backup`")
	}
	lock, err := machine.Lock()
	if err != nil {
		return nil, err
	}
	defer lock.Release()
	sent, err := sender{n, c, machine, lock}.send(ctx)
	if err != nil && ctx.Err() == nil { // an interrupt is no fault of the target
		err = errors.Join(err, machine.Failed(err, time.Now()))
	}
	return sent, err
}

// sender sends one backup while it holds the lock.
type sender struct {
	node    node
	config  *config.Config
	machine schedule.Machine
	lock    *schedule.Lock
}

func (s sender) send(ctx context.Context) (*status.SentBackup, error) {
	settings, now := s.config.Cairn.Backup, time.Now()
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	record, err := s.machine.Begin(now)
	if err != nil {
		return nil, err
	}
	if settings.Folder != "" {
		if err := target.CheckAway(settings.Folder, filepath.Join(s.node.root, layout.StateDir)); err != nil {
			return nil, err
		}
	}
	t, err := target.Open(s.config, s.lock.Progress)
	if err != nil {
		return nil, err
	}
	sweepErr := t.Sweep(ctx, record.Installation) // first, because the leftovers may be what fills the target
	sent := &status.SentBackup{Name: target.Name(host, now, record.Installation, record.Count+1), Target: settings.Target(), Time: now}
	incomplete := false
	err = t.Put(ctx, sent.Name, func(w io.Writer) error {
		recipients, passphrase := s.config.BackupKeys()
		summary, err := s.node.writeBackup(ctx, io.MultiWriter(w, s), backup.Keys{Recipients: recipients, Passphrase: passphrase}, io.Discard)
		sent.Bytes, sent.Warnings = summary.Bytes, summary.Warnings
		if incomplete = summary.Incomplete; incomplete {
			sent.Warnings = append(sent.Warnings, "no older backup is removed until one has all volumes again")
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	record.Count, record.Last, record.Arrived = record.Count+1, sent, time.Now()
	// The record comes first. Otherwise a machine that cannot write it would retry, and rotate its history away within hours.
	if err := s.machine.Succeeded(record); err != nil {
		return nil, err
	}
	if incomplete {
		return sent, nil
	}
	if err := errors.Join(sweepErr, target.Prune(ctx, t, sent.Name, settings.EffectiveRetention())); err != nil {
		sent.Warnings = append(sent.Warnings, "old backups or unfinished ones may stay at the target: "+err.Error())
		return sent, s.machine.Succeeded(record)
	}
	return sent, nil
}

// Write takes each piece of the backup as a sign of life.
func (s sender) Write(p []byte) (int, error) {
	s.lock.Progress()
	return len(p), nil
}
