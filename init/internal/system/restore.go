package system

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/power"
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

// removeSeedBackup removes the backup beside the seed, and overwrites its key, which may open the backups of other shops too.
func removeSeedBackup() error {
	key := filepath.Join(sources.SeedRoot("/"), partition.SeedBackupKey)
	err := bootloader.Dir{Path: sources.SeedRoot("/")}.Do(true, func() error {
		return errors.Join(overwrite(key), bootloader.RemoveAll(filepath.Join(sources.SeedRoot("/"), partition.SeedBackup)), bootloader.RemoveAll(key))
	})
	if err != nil {
		return fmt.Errorf("the backup is restored, but its key is still in %s: %w", key, err)
	}
	return nil
}

// overwrite fills a file with zeros. It is no error if the file does not exist.
func overwrite(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_SYNC, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		_, err = f.Write(make([]byte, info.Size()))
	}
	return errors.Join(err, f.Close())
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
