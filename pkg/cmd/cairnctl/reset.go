//go:build linux

package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/reset"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

const resetLong = `Return this machine to its factory state. The command reboots the machine, which then removes everything on its data
partition: the cluster's state, pods' data, images, logs and the machine's identity. Files on the boot disk's first partition
stay, such as seed/config.yaml. The machine begins anew with them. An encrypted machine keeps its seed and its keys.

--retire is for an encrypted machine that leaves your hands. It destroys the keys of the data partition, and switches the
machine off. Not even the recovery key opens the data afterwards, and the machine needs a new installation.

If this is the cluster's last server, the cluster is gone. Otherwise the cluster keeps the Node: delete it afterwards on a
server with 'kubectl delete node NAME', unless the machine is to come back under its name.`

func resetCommand(n node) *cobra.Command {
	var order reset.Order
	var yes bool
	cmd := &cobra.Command{
		Use: "reset", Short: "Return the machine to its factory state and reboot it", Long: resetLong,
		Example: "  cairnctl reset\n  cairnctl reset --keep-config --yes\n  cairnctl reset --retire",
		Args:    usage(cobra.NoArgs),
	}
	cmd.Flags().BoolVar(&order.KeepConfig, "keep-config", false, "keep /var/lib/cairn/config.yaml and config.d")
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask")
	cmd.Flags().BoolVar(&order.Retire, "retire", false, "destroy the keys of an encrypted machine, and switch it off")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		encrypted := sources.Encrypted(n.root)
		if err := order.Check(encrypted); errors.Is(err, reset.ErrContradiction) {
			return usageError{err}
		} else if err != nil {
			return err
		}
		st, err := n.status(cmd.Context())
		if err != nil {
			return err
		}
		cmd.PrintErrln(strings.Join(order.Describe(st.Hostname, encrypted), "\n"))
		if err := confirm(cmd, yes, st.Hostname); err != nil {
			return err
		}
		if order.Retire {
			return retireMachine(cmd, n)
		}
		if err := order.Write(n.root); err != nil {
			return err
		}
		// The request stays after an error, because the reboot may have begun all the same.
		if err := n.do(cmd.Context(), initctl.Request{Verb: initctl.VerbReboot}); err != nil {
			return fmt.Errorf("reboot: %w; the next boot still resets the machine: run 'cairnctl reboot', or remove %s to keep the data",
				err, reset.Marker)
		}
		return nil
	}
	return cmd
}

func retireMachine(cmd *cobra.Command, n node) error {
	v, err := encryption.Own()
	if err == nil {
		err = v.Retire()
	}
	if err != nil {
		return fmt.Errorf("the keys may not be destroyed: %w", err)
	}
	cmd.PrintErrln("The keys are destroyed. The machine switches off.")
	return n.do(cmd.Context(), initctl.Request{Verb: initctl.VerbPowerOff})
}
