//go:build !linux

package main

import (
	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup/target"
)

func ownPaths() paths { return paths{root: "/"} }

// sections lists the commands that need no node.
func sections(p paths) []section {
	return []section{{"On a workstation:", []*cobra.Command{
		group("config", "Check and migrate cloud-configs", "", checkConfigCommand(p.root), migrateConfigCommand()),
		group("backup", "List, fetch and verify backups", "",
			backupVerifyCommand(), listBackupsCommand(p.root), fetchBackupCommand(p.root, func() target.Fetcher { return target.Fetcher{} })),
		fleetCommand(), imageCommand(), flashCommand(), releaseCommand(p.root), versionCommand(),
	}}}
}
