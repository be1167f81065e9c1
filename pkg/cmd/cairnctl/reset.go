//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/live"
	"github.com/cairn-os/cairn/pkg/boot/reset"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/luks"
)

const resetLong = `Return this machine to its factory state. The command reboots the machine, which then removes everything on its data
partition: the cluster's state, pods' data, images, logs and the machine's identity. Files on the boot disk's first partition
stay, such as seed/config.yaml. The machine begins anew with them, but SSH keys and passwords that you have removed stay removed.
An encrypted machine keeps its seed and its keys.

--retire is for a machine that leaves your hands. It makes the seed and the data unreadable, and switches the machine off. An
encrypted machine destroys its keys. Any other restarts and overwrites its data partition, which its console shows. After a power
cut the next start goes on. The machine then needs a new installation.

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
	cmd.Flags().BoolVar(&order.KeepConfig, "keep-config", false, "keep all of the configuration")
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask")
	cmd.Flags().BoolVar(&order.Retire, "retire", false, "make the seed and the data unreadable, and switch the machine off")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := order.Check(); err != nil {
			return usageError{err}
		}
		m, err := n.describeMachine(cmd.Context())
		if err != nil {
			return err
		}
		cmd.PrintErrln(strings.Join(order.Describe(m), "\n"))
		if err := confirm(cmd, yes, m.Hostname); err != nil {
			return err
		}
		if order.Retire {
			return retireMachine(cmd, n, m.Encrypted)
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

// describeMachine returns what a reset of the machine destroys.
func (n node) describeMachine(ctx context.Context) (reset.Machine, error) {
	st, err := n.status(ctx)
	if err != nil {
		return reset.Machine{}, err
	}
	m := reset.Machine{Hostname: st.Hostname, Encrypted: sources.Encrypted(n.root), Backup: st.Backup}
	l, _ := n.inspector().VolumeList() // the directories name their claims
	dirs, _ := l.Scan()                // a disk that fails must not hide the others
	m.AddVolumes(n.root, dirs)
	return m, nil
}

// retireMachine marks the boot disk first, so that the next boot completes whatever a power cut interrupts.
func retireMachine(cmd *cobra.Command, n node, encrypted bool) error {
	name, err := blockdev.DiskUnder("/")
	if err != nil || live.Is(name) {
		return errors.New("nothing was changed: --retire needs a system that is installed on a disk; use `cairnctl reset`, and erase or destroy the data disk")
	}
	disk, err := reset.OwnDisk(name)
	if err != nil {
		return err
	}
	v := encryption.NewVolume(disk.Data, luks.Exec)
	if err := v.WriteMark(encryption.Mark{Stage: encryption.Retired}); err != nil {
		return fmt.Errorf("the machine is not retired: %w", err)
	}
	if !encrypted {
		cmd.PrintErrln("The machine restarts and overwrites its data. Its console shows the progress. It is done when it has switched itself off.")
		if err := n.do(cmd.Context(), initctl.Request{Verb: initctl.VerbReboot}); err != nil {
			return fmt.Errorf("reboot: %w; the next boot still retires the machine: run 'cairnctl reboot'", err)
		}
		return nil
	}
	if err := errors.Join(v.Retire(), disk.EraseSeed()); err != nil {
		return fmt.Errorf("the keys or the seed may not be destroyed: %w", err)
	}
	cmd.PrintErrln("The keys are destroyed. The machine switches off.")
	return n.do(cmd.Context(), initctl.Request{Verb: initctl.VerbPowerOff})
}
