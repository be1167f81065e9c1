//go:build linux

package main

import (
	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

func ownPaths() paths {
	return paths{
		daemon: machineapi.Path, init: initctl.Path, logs: logfile.Dir, control: layout.ControlSocket, agent: layout.NodeSocket,
		store: storeapi.Socket, storeProgram: layout.CairnStore, storeDir: storeapi.Dir, resolvConf: "/etc/resolv.conf", root: "/",
	}
}

// sections lists all commands.
func sections(p paths) []section {
	n := node{paths: p}
	return []section{
		{"Look at the node:", []*cobra.Command{statusCommand(n), logsCommand(n), supportCommand(n), volumesCommand(n), versionCommand()}},
		{"Control the node:", []*cobra.Command{
			processCommand(n, "restart"), processCommand(n, "stop"), processCommand(n, "start"),
			shutdownCommand(n, "reboot", "Restart the machine in order"),
			shutdownCommand(n, "poweroff", "Shut the machine down in order and switch it off"), resetCommand(n), installCommand(n),
			recoveryKeyCommand(n),
		}},
		{"Releases:", []*cobra.Command{upgradeCommand(n), rollbackCommand(n), firmwareCommand(p.root), releaseCommand(p.root)}},
		{"The cluster:", []*cobra.Command{clusterCommand(n), machinesCommand(n), tokenCommand(n), kubeconfigCommand(n), certificateCommand(n)}},
		{"Many clusters:", []*cobra.Command{fleetCommand()}},
		{"Kubernetes' state:", []*cobra.Command{backupCommand(n), restoreCommand(n), storeCommand(n)}},
		{"Configuration and images:", []*cobra.Command{
			group("config", "Check, migrate and apply cloud-configs, and show those that the machine ran with", "",
				checkConfigCommand(p.root), migrateConfigCommand(), applyConfigCommand(n), confirmConfigCommand(n),
				generationsCommand(n), showConfigCommand(n), printConfigCommand(n), diffConfigCommand(n)),
			imageCommand(), flashCommand(),
		}},
	}
}
