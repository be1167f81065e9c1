//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"os/exec"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/firmware"
)

const firmwareLong = `Show and update a Raspberry Pi's firmware and U-Boot. Each release brings them, but an upgrade does not install them.

An update writes a second copy, which the next restart tries once. Every other start uses the old copy until you confirm
the new one. If the new one hangs, somebody has to cut the power: try it on a board at your desk first.`

func firmwareCommand(root string) *cobra.Command {
	cmd := show(&cobra.Command{
		Use: "firmware", Short: "Show and update a Raspberry Pi's firmware", Long: firmwareLong, Args: usage(cobra.NoArgs),
		Example: "  cairnctl firmware\n  cairnctl firmware update && cairnctl reboot\n  cairnctl firmware confirm",
	}, func(context.Context, []string) (*firmware.Card, error) { return firmware.Open(root) }, printFirmware)
	action := func(name, short string, do func(*cobra.Command, *firmware.Card) error) *cobra.Command {
		return &cobra.Command{
			Use: name, Short: short, Long: firmwareLong, Example: "  cairnctl firmware " + name, Args: usage(cobra.NoArgs),
			RunE: func(cmd *cobra.Command, _ []string) error {
				card, err := firmware.Open(root)
				if err != nil {
					return err
				}
				if card.Release == card.Confirmed && !card.OnTrial() {
					return printFirmware(cmd.OutOrStdout(), card)
				}
				return do(cmd, card)
			},
		}
	}
	cmd.AddCommand(
		action("update", "Write this release's firmware, for the next restart to try", updateFirmware),
		action("confirm", "Keep the firmware that is on trial", confirmFirmware),
	)
	return cmd
}

func updateFirmware(cmd *cobra.Command, card *firmware.Card) error {
	cmd.Printf("Writing firmware %s.\n", card.Release)
	if err := card.Update(); err != nil {
		return fmt.Errorf("%w; the machine keeps firmware %s", err, card.Confirmed)
	}
	if out, err := exec.CommandContext(cmd.Context(), "/usr/sbin/modprobe", "tryboot").CombinedOutput(); err != nil {
		return fmt.Errorf("ask the Pi for a trial: %w: %s", err, out)
	}
	cmd.Println("The next restart tries it: cairnctl reboot. If the machine works then: cairnctl firmware confirm.")
	return nil
}

func confirmFirmware(cmd *cobra.Command, card *firmware.Card) error {
	err := card.Confirm()
	if err == nil {
		cmd.Printf("Firmware %s is confirmed.\n", card.Running)
	}
	return err
}

func printFirmware(w io.Writer, c *firmware.Card) (err error) {
	switch {
	case c.OnTrial():
		_, err = fmt.Fprintf(w, "Firmware %s is on trial. The next start uses %s again, unless you run: cairnctl firmware confirm\n", c.Running, c.Confirmed)
	case c.Confirmed == c.Release:
		_, err = fmt.Fprintf(w, "Firmware %s is that of this release.\n", c.Confirmed)
	default:
		_, err = fmt.Fprintf(w, "Firmware %s runs, and this release brings %s. To try it: cairnctl firmware update && cairnctl reboot\n", c.Running, c.Release)
	}
	return err
}
