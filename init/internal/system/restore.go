package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config/provision"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/power"
	"github.com/cairn-os/cairn/pkg/linux/wipe"
)

// restoreFiles puts in place what `cairnctl restore` has staged, except volumes.
func (m *machine) restoreFiles(context.Context) error {
	plan, err := restore.Load("/")
	if err != nil {
		return err
	}
	if plan.Ready && len(plan.Paths) > 0 {
		m.log.Printf("RESTORE: this machine takes the files of a backup; its former ones go to %s", plan.Replaced())
		if err := m.migration.data.Reopen(); err != nil { // an earlier release may have made the backup
			return err
		}
		if err := provision.ForgetFiles("/"); err != nil {
			return err
		}
	}
	return plan.PlaceFiles("/")
}

// restoreVolumes completes a restore once the owner's commands have mounted the disks. It also removes the files of one that a
// power cut interrupted before they were complete.
func (m *machine) restoreVolumes(context.Context) error {
	plan, err := restore.Load("/")
	if err != nil {
		return err
	}
	err = plan.PlaceVolumes("/")
	if plan.Ready && plan.FromSeed {
		err = errors.Join(err, removeSeedBackup())
	}
	return errors.Join(err, plan.Remove("/"))
}

// removeSeedBackup overwrites and removes the backup beside the seed and its key, which may open the backups of other shops too.
func removeSeedBackup() error {
	root := sources.SeedRoot("/")
	key, backup := filepath.Join(root, partition.SeedBackupKey), filepath.Join(root, partition.SeedBackup)
	err := bootloader.Dir{Path: root}.Do(true, func() error {
		return errors.Join(wipe.File(key), wipe.File(backup), bootloader.RemoveAll(backup), bootloader.RemoveAll(key))
	})
	if err != nil {
		return fmt.Errorf("the backup is restored, but its key is still in %s: %w", key, err)
	}
	return nil
}

func hasSeedBackup() bool {
	_, err := os.Stat(filepath.Join(sources.SeedRoot("/"), partition.SeedBackup))
	return err == nil
}

// restoreSeed has cairnctl stage the backup beside the seed, and reboots. If that fails, the machine stays idle: an empty cluster
// in the place of the owner's would look healthy.
func (m *machine) restoreSeed(ctx context.Context) error {
	if m.generation.Idle != "" {
		return nil // an installer passes the backup on to the new disk
	}
	if _, err := os.Stat(membership.Path); err == nil {
		warning := partition.SeedBackup + " is not restored, because this machine belongs to a cluster; use `cairnctl restore`, or remove the file and its key"
		m.log.Print("warning: " + warning)
		m.generation.Warnings = append(m.generation.Warnings, warning)
		return nil
	}
	m.generation.Idle = status.IdleRestore
	m.log.Printf("RESTORE: reading %s", partition.SeedBackup)
	err := m.commands.run(ctx, layout.Cairnctl, "restore", "--from-seed",
		"--key-file", filepath.Join(sources.SeedRoot("/"), partition.SeedBackupKey), filepath.Join(sources.SeedRoot("/"), partition.SeedBackup))
	if err != nil {
		return err
	}
	m.request(power.Reboot)
	return nil
}
