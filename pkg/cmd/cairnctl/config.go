package main

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

func configCommand(n node) *cobra.Command {
	return group("config", "Check cloud-configs, and show those that the machine ran with", "",
		checkConfigCommand(), generationsCommand(n), showConfigCommand(n), diffConfigCommand(n))
}

func checkConfigCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "check FILE...",
		Short: "Check cloud-configs as a node would, on any machine",
		Long: "Check cloud-configs as a node would. It prints every problem as file:line: path: what is wrong.\n" +
			"It sends nothing anywhere, so you can run it on a workstation.",
		Example: "  cairnctl config check config.yaml\n  cairnctl config check config.d/*.yaml",
		Args:    usage(cobra.MinimumNArgs(1)),
		RunE: func(cmd *cobra.Command, files []string) error {
			bad := 0
			for _, file := range files {
				switch c, err := config.Load(file); {
				case errors.Is(err, config.ErrNoConfig):
					fmt.Fprintf(cmd.OutOrStdout(), "%s: ok, but it is empty\n", file)
				case err != nil:
					bad++
					fmt.Fprintln(cmd.ErrOrStderr(), err)
				default:
					for _, warning := range config.Warnings(c, cmdline.Line{}) {
						fmt.Fprintf(cmd.ErrOrStderr(), "%s: warning: %s\n", file, warning)
					}
					fmt.Fprintf(cmd.OutOrStdout(), "%s: ok\n", file)
				}
			}
			if bad > 0 {
				return fmt.Errorf("%d of %d files have problems", bad, len(files))
			}
			return nil
		},
	}
}

// printLines prints one item a line.
func printLines[T any](w io.Writer, lines []T) error {
	for _, line := range lines {
		if _, err := fmt.Fprintln(w, line); err != nil {
			return err
		}
	}
	return nil
}
