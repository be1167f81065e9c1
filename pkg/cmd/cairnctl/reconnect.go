//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/cluster/discovery"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const reconnectLong = `Tell this machine where a server of its cluster is now, and wait until it has reached its cluster.

Machines on one network find each other by multicast DNS after their addresses have changed. Use this command where multicast
does not reach. Run it on each machine that is cut off, with the address of another server. The machine trusts that server only
if it has the cluster's certificate, and learns the other addresses from it.`

func reconnectCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "reconnect ADDRESS...", Short: "Tell this machine the new address of a server", Long: reconnectLong,
		Example: "  cairnctl cluster reconnect 192.168.178.20", Args: usage(cobra.MinimumNArgs(1)),
	}
	limit := cmd.Flags().Duration("timeout", 2*time.Minute, "how long to wait; the machine keeps trying afterwards")
	cmd.RunE = func(cmd *cobra.Command, hosts []string) error {
		if err := discovery.Hints(hosts).Check(); err != nil {
			return usageError{err}
		}
		if _, err := n.status(cmd.Context()); err != nil {
			return err
		}
		if err := discovery.Hints(hosts).Save(n.root); err != nil {
			return err
		}
		fmt.Fprintf(cmd.OutOrStdout(), "Looking for the cluster at %s, for up to %s.\n", strings.Join(hosts, ", "), *limit)
		ctx, cancel := context.WithTimeout(cmd.Context(), *limit)
		defer cancel()
		if retry.Poll(ctx, time.Second, n.inspector().ReachesCluster) != nil {
			return errors.New("the cluster does not answer yet: check the address, and that enough of its servers run and reach each other")
		}
		_, err := fmt.Fprintln(cmd.OutOrStdout(), "This machine has reached its cluster.")
		return err
	}
	return cmd
}
