//go:build linux

package main

import (
	"errors"
	"fmt"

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
	var request reset.Request
	var yes, retire bool
	cmd := &cobra.Command{
		Use: "reset", Short: "Return the machine to its factory state and reboot it", Long: resetLong,
		Example: "  cairnctl reset\n  cairnctl reset --keep-config --yes\n  cairnctl reset --retire",
		Args:    usage(cobra.NoArgs),
	}
	cmd.Flags().BoolVar(&request.KeepConfig, "keep-config", false, "keep /var/lib/cairn/config.yaml and config.d")
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask")
	cmd.Flags().BoolVar(&retire, "retire", false, "destroy the keys of an encrypted machine, and switch it off")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if retire && request.KeepConfig {
			return usageError{errors.New("--retire keeps nothing; leave out --keep-config")}
		}
		if retire && !sources.Encrypted(n.root) {
			return errors.New("this machine is not encrypted, so --retire has no keys to destroy; use `cairnctl reset`, and erase or destroy the disk")
		}
		st, err := n.status(cmd.Context())
		if err != nil {
			return err
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "All data of %s will be removed permanently.\n", st.Hostname)
		if retire {
			fmt.Fprintln(cmd.ErrOrStderr(), "Its keys will be destroyed. It switches off, and needs a new installation.")
		} else if sources.Encrypted(n.root) && !request.KeepConfig {
			fmt.Fprintln(cmd.ErrOrStderr(), "It will be unlocked as its seed says. To keep later changes of cairn.encryption, use --keep-config.")
		}
		if err := confirm(cmd, yes, st.Hostname); err != nil {
			return err
		}
		if retire {
			return retireMachine(cmd, n)
		}
		if err := request.Write(n.root); err != nil {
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
