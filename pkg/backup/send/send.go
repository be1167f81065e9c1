// Package send brings one backup to the target of cairn.backup, and then removes those that exceed the retention. It runs in a child of
// cairnd (package schedule), so that cairnd needs no memory for it.
package send

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Sender sends the backups of one machine.
type Sender struct {
	Root   string // of its files; "/" except in tests
	Config *config.Config
	// Write streams a backup to w.
	Write func(ctx context.Context, w io.Writer, to backup.Keys) (backup.Summary, error)
	// NewCluster says that this cluster's backups supersede those that another one has left at the target.
	NewCluster bool
}

func (s Sender) machine() schedule.Machine {
	role := membership.RoleOf(filepath.Join(s.Root, membership.Path), membership.Role(s.Config.EffectiveRole()))
	return schedule.Machine{Root: s.Root, Server: role == membership.Server, Config: s.Config.Cairn.Backup, Zone: time.Local}
}

// Send makes one attempt, and notes its result for the status. It returns schedule.ErrRunning if another one is under way.
func (s Sender) Send(ctx context.Context) (*status.SentBackup, error) {
	machine := s.machine()
	if !machine.Config.HasTarget() {
		return nil, target.ErrNone
	}
	if machine.Status(time.Now()).NothingToSend {
		return nil, errors.New("there is nothing to send: this agent has no claim and no static pod to back up; see `cairnctl help backup`")
	}
	lock, err := machine.Lock()
	if err != nil {
		return nil, err
	}
	defer lock.Release()
	sent, err := s.attempt(ctx, machine, lock.Progress)
	if err != nil && ctx.Err() == nil { // an interrupt is no fault of the target
		err = errors.Join(err, machine.Failed(err, time.Now()))
	}
	return sent, err
}

func (s Sender) attempt(ctx context.Context, machine schedule.Machine, progress func()) (*status.SentBackup, error) {
	record, err := machine.Begin(time.Now())
	if err != nil {
		return nil, err
	}
	if folder := machine.Config.Folder; folder != "" {
		if err := target.CheckAway(folder, filepath.Join(s.Root, layout.StateDir)); err != nil {
			return nil, err
		}
	}
	t, err := target.Open(s.Config, progress)
	if err != nil {
		return nil, err
	}
	return s.deliver(ctx, t, record, progress)
}

// deliver puts a backup on t. It removes older ones only after a complete backup has arrived and the machine has noted that.
func (s Sender) deliver(ctx context.Context, t target.Target, record schedule.Record, progress signOfLife) (*status.SentBackup, error) {
	machine, now := s.machine(), time.Now()
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	sweepErr := t.Sweep(ctx, record.Installation) // first, because the leftovers may be what fills the target
	sent := &status.SentBackup{Name: target.Name(host, now, record.Installation, record.Count+1), Target: machine.Config.Target(), Time: now}
	if sent.Predecessor, err = s.predecessor(ctx, t, record); err != nil {
		return nil, err
	}
	if sent.Predecessor != "" {
		sent.Name = target.AsidePrefix + sent.Name
	}
	var summary backup.Summary
	if err := t.Put(ctx, sent.Name, func(w io.Writer) (err error) {
		recipients, passphrase := s.Config.BackupKeys()
		summary, err = s.Write(ctx, io.MultiWriter(w, progress), backup.Keys{Recipients: recipients, Passphrase: passphrase})
		return err
	}); err != nil {
		return nil, err
	}
	sent.Bytes, sent.Warnings, sent.LeftOut, sent.Recipients = summary.Bytes, summary.Warnings, summary.LeftOut, summary.Recipients
	for _, v := range summary.Volumes {
		sent.Claims = append(sent.Claims, v.String())
	}
	if machine.Server && sent.Predecessor == "" {
		if err := s.mark(ctx, t); err != nil { // each time, because a bucket's lifecycle rule may remove the mark
			sent.Warnings = append(sent.Warnings, "a server that replaces this one may take its cluster for a new one: "+err.Error())
		}
	}
	if summary.Incomplete {
		sent.Warnings = append(sent.Warnings, "no older backup is removed until one has all volumes again")
	}
	record.Count, record.Last, record.Arrived = record.Count+1, sent, time.Now()
	// The record comes first. Otherwise a machine that cannot write it would retry, and rotate its history away within hours.
	if err := machine.Succeeded(record); err != nil {
		return nil, err
	}
	if summary.Incomplete {
		return sent, nil
	}
	if err := errors.Join(sweepErr, target.Prune(ctx, t, sent.Name, machine.Config.EffectiveRetention())); err != nil {
		sent.Warnings = append(sent.Warnings, "old backups or unfinished ones may stay at the target: "+err.Error())
		return sent, machine.Succeeded(record)
	}
	return sent, nil
}

// signOfLife is called for each piece that is written to it.
type signOfLife func()

func (f signOfLife) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}
