//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/config/redact"
	"github.com/cairn-os/cairn/pkg/linux/kmsg"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
)

const logsLong = `Print the log of a process, of init or of the kernel. "(secret)" stands in the place of the machine's secrets,
and of the commands, output and values that Kubernetes quotes of pods. "kubectl describe pod" has those.

Logs are in memory. An orderly restart keeps the last 64 KiB of each on the disk, and --previous prints those.`

func logsCommand(n node) *cobra.Command {
	var opt logfile.Options
	var previous bool
	cmd := &cobra.Command{
		Use:               "logs PROCESS|init|kernel",
		Short:             "Print the log of a process, of init or of the kernel",
		Long:              logsLong,
		Example:           "  cairnctl logs control\n  cairnctl logs node --follow --lines 20\n  cairnctl logs kernel\n  cairnctl logs init --previous",
		Args:              usage(cobra.ExactArgs(1)),
		ValidArgsFunction: completeArgument(n.logNames),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			out := redact.Log(cmd.OutOrStdout())
			defer func() { err = errors.Join(err, out.Close()) }()
			switch name := args[0]; {
			case previous && opt.Follow:
				return usageError{errors.New("the logs of the previous boot do not grow: use --previous or --follow, not both")}
			case previous:
				return n.previousLog(cmd.Context(), out, cmd.ErrOrStderr(), name, opt)
			case name == logfile.Kernel:
				return n.kernelLog(cmd.Context(), out, opt)
			default:
				return n.logs(cmd.Context(), out, name, opt)
			}
		},
	}
	cmd.Flags().BoolVarP(&opt.Follow, "follow", "f", false, "keep printing new lines")
	cmd.Flags().IntVarP(&opt.Lines, "lines", "n", 100, "start with the last `N` lines; -1 for all")
	cmd.Flags().BoolVarP(&previous, "previous", "p", false, "print the log from before the last orderly restart")
	return n.withoutSecrets(cmd)
}

// withoutSecrets masks the machine's secrets in what cmd prints.
func (n node) withoutSecrets(cmd *cobra.Command) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		out := n.redactor(cmd).Writer(cmd.OutOrStdout())
		cmd.SetOut(out)
		return errors.Join(run(cmd, args), out.Close())
	}
	return cmd
}

func (n node) redactor(cmd *cobra.Command) *redact.Redactor {
	return &redact.Redactor{Root: n.root, Warn: func(err error) { warn(cmd, []error{err}) }}
}

// logNames returns the names of the machine's logs.
func (n node) logNames(ctx context.Context) []string {
	return append(n.processNames(ctx), logfile.Init, logfile.Kernel)
}

func (n node) kernelLog(ctx context.Context, w io.Writer, opt logfile.Options) error {
	if err := n.present(); err != nil {
		return err
	}
	return logfile.CopyKernel(ctx, w, filepath.Join(n.root, kmsg.Path), opt)
}

// previousLog prints a log that the last orderly shutdown has kept, and tells notes which shutdown that was.
func (n node) previousLog(ctx context.Context, w, notes io.Writer, name string, opt logfile.Options) error {
	if err := n.present(); err != nil {
		return err
	}
	dir := filepath.Join(n.root, logfile.PreviousDir)
	about, err := os.ReadFile(filepath.Join(dir, logfile.AboutFile))
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("no logs are kept: this machine has not been shut down in order yet")
	}
	if err != nil {
		return explain(err)
	}
	fmt.Fprintf(notes, "Kept by %s", about)
	return logfile.Copy(ctx, w, dir, name, opt)
}

// present returns an error if this is no Cairn machine. It asks no process, so it works while they hang.
func (n node) present() error {
	_, err := os.Stat(n.init)
	return explain(err)
}
