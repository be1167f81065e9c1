//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/cluster/atrest"
	"github.com/cairn-os/cairn/pkg/store/offline"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

func storeVerifyCommand(n node) *cobra.Command {
	return &cobra.Command{
		Use:     "verify FILE",
		Short:   "Check a snapshot and describe it",
		Long:    "Read a whole snapshot, of Cairn or of an etcd, compare it with the hash at its end, and describe it.",
		Example: "  cairnctl store verify /tmp/state.db",
		Args:    usage(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			return onNode(n.storeTool(cmd).Verify(cmd.Context(), args[0]))
		},
	}
}

const restoreLong = `Go back to a snapshot: Kubernetes' state becomes that of FILE. All later changes are lost.

The command stops the API server and the store, restores the snapshot, and starts both again. Pods keep running. The former
data are kept in /var/lib/cairn/store/damaged.

A snapshot lacks the cluster's keys, so it must be one of this cluster. On a new machine use "cairnctl restore" with a backup.

Afterwards this server is the store's only member. If there are other servers:
  1. Stop the store on each of them first: cairnctl stop store
  2. Run this command.
  3. On each of them run: cairnctl store rejoin`

const importLong = `Take over the state of an etcd: Kubernetes' state becomes that of FILE, a snapshot which this command made:

  etcdctl snapshot save FILE

Stop the etcd's API servers before: the snapshot lacks what they write later. Leases begin anew. The etcd's users, roles and
alarms stay behind. Secrets that were encrypted at rest need the same keys here.

Otherwise it does the same as "cairnctl store restore": see there.`

func storeRestoreCommand(n node, name string) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   name + " FILE",
		Short: map[string]string{"restore": "Go back to a snapshot", "import": "Take over the state of an etcd from its snapshot"}[name],
		Long:  map[string]string{"restore": restoreLong, "import": importLong}[name],
		Example: map[string]string{
			"restore": "  cairnctl store snapshots\n  cairnctl store restore /var/lib/cairn/store/snapshots/snapshot-20261121T120000Z-4711.db",
			"import":  "  cairnctl store import /tmp/etcd-snapshot.db",
		}[name],
		Args: usage(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			m := n.offline(cmd, yes, name)
			if name == "import" {
				return onNode(m.Import(cmd.Context(), args[0]))
			}
			return onNode(m.Restore(cmd.Context(), args[0]))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask")
	return cmd
}

const recoverLong = `Rebuild the store when quorum is lost for good. This server becomes the only member of a new store with
this server's data. If the others may come back, start them instead: then nothing is lost.

Changes that this server has not seen are lost. So find the server that has seen most:
  1. Run the command with --dry-run on each server that is left.
  2. Choose the one with the highest term. If there are several, choose the highest index among them.
  3. Stop the store on all others (cairnctl stop store), and run the command on the one you chose.
  4. On each other server run: cairnctl store rejoin

The command stops the API server and the store, and starts them again. The former data are kept in
/var/lib/cairn/store/damaged.`

func storeRecoverCommand(n node) *cobra.Command {
	var r offline.Recovery
	cmd := &cobra.Command{
		Use:     "recover",
		Short:   "Rebuild the store from this server when quorum is lost for good",
		Long:    recoverLong,
		Example: "  cairnctl store recover --dry-run\n  cairnctl store recover",
		Args:    usage(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return onNode(n.offline(cmd, r.Confirmed, "recover").Recover(cmd.Context(), r))
		},
	}
	cmd.Flags().BoolVar(&r.DryRun, "dry-run", false, "describe what it would do, and change nothing")
	cmd.Flags().BoolVar(&r.Confirmed, "yes", false, "don't ask")
	return cmd
}

const rejoinLong = `Set this member's copy of the store aside, and join the others as a new member. Use it on the other servers and witnesses
after the store was restored or recovered on one server, and on a member that was removed and has come back.

The command stops the API server and the store, and starts them again. The former data are kept in
/var/lib/cairn/store/damaged.`

func storeRejoinCommand(n node) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "rejoin", Short: "Set this member's data aside, and copy the store from the others", Long: rejoinLong,
		Example: "  cairnctl store rejoin", Args: usage(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return n.offline(cmd, yes, "rejoin").Rejoin(cmd.Context())
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask")
	return cmd
}

// offline returns this machine's member of the store. Its operator confirms with yes, or by typing word.
func (n node) offline(cmd *cobra.Command, yes bool, word string) offline.Member {
	return offline.Member{
		Dir: n.storeDir, Encryption: atrest.Path, Tool: n.storeTool(cmd), Out: cmd.OutOrStdout(),
		Confirm: func() error { return confirm(cmd, yes, word) },
		Status: func(ctx context.Context) (storeapi.Status, error) {
			s, err := n.storeStatus(ctx)
			if errors.Is(err, errUnreachable) {
				return s, err
			}
			return s, nil
		},
		WhileStopped: func(ctx context.Context, startStore bool, f func() error) error {
			return initctl.WithoutStore(ctx, viaDaemon{n}, startStore, cmd.OutOrStdout(), f)
		},
	}
}

func (n node) storeTool(cmd *cobra.Command) offline.Tool {
	return offline.Tool{Program: n.storeProgram, In: cmd.InOrStdin(), Out: cmd.OutOrStdout(), Err: cmd.ErrOrStderr()}
}

// onNode takes a missing cairn-store for a sign of a workstation.
func onNode(err error) error {
	if errors.Is(err, offline.ErrNoTool) {
		return fmt.Errorf("%w: %w", errUnreachable, err)
	}
	return err
}
