//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
	"github.com/cairn-os/cairn/pkg/machine/support"
)

const supportLong = `Write a support bundle: one .tar.gz with the status, the configuration, all logs, crash records, upgrades, disks, network,
store, certificate dates, Nodes, pods and Events. It has none of the machine's secrets, no Secrets, and neither the
environment nor the arguments of pods.

A part that fails or hangs is named in summary.txt and stops nothing: the exit code is 0 if the bundle was written.`

// collectTimeout is how long a part of the bundle may take. It is longer than the status needs while processes hang.
const collectTimeout = 25 * time.Second

func supportCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "support", Short: "Write one archive with status, logs and more, without secrets", Long: supportLong,
		Example: "  cairnctl support\n  ssh root@till-07 cairnctl support --file - > till-07.tar.gz",
		Args:    usage(cobra.NoArgs),
	}
	file := cmd.Flags().String("file", "", "write to the new file `PATH`, or - for standard output; default: one in the working directory")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *file == standardStream && isTerminal(cmd.OutOrStdout()) {
			return usageError{errors.New("standard output is a terminal: redirect it to a file")}
		}
		if err := n.present(); err != nil {
			return err
		}
		bundle := n.bundle(cmd)
		if *file == standardStream {
			return writeBundle(cmd, bundle, cmd.OutOrStdout())
		}
		return saveBundle(cmd, bundle, *file)
	}
	return cmd
}

// bundle prepares this machine's bundle.
func (n node) bundle(cmd *cobra.Command) support.Bundle {
	fmt.Fprintf(cmd.ErrOrStderr(), "Collecting; a part that hangs is given up after %v.\n", collectTimeout)
	st, _ := n.status(cmd.Context()) // the collector of the status reports the error
	if st.Hostname == "" {
		st.Hostname, _ = os.Hostname()
	}
	m := support.Machine{
		Root: n.root, LogDir: n.paths.logs, ResolvConf: n.resolvConf, Command: n.capture,
		KernelLog: func(ctx context.Context, w io.Writer) error { return n.kernelLog(ctx, w, logfile.Options{Lines: -1}) },
	}
	return support.Bundle{
		Dir:        fmt.Sprintf("cairn-support-%s-%s", st.Hostname, time.Now().UTC().Format("20060102T150405Z")),
		Collectors: m.Collectors(st),
		Mask:       n.redactor(cmd).String, Timeout: collectTimeout,
		Progress: func(line string) { fmt.Fprintln(cmd.ErrOrStderr(), line) },
	}
}

// capture writes what a command line of cairnctl prints. A status that finds a problem has not failed.
func (n node) capture(ctx context.Context, w io.Writer, args []string) error {
	cmd := newRoot(n.paths)
	cmd.SetArgs(args)
	cmd.SetOut(w)
	cmd.SetErr(w)
	if err := cmd.ExecuteContext(ctx); !errors.As(err, new(finding)) {
		return err
	}
	return nil
}

func writeBundle(cmd *cobra.Command, b support.Bundle, w io.Writer) error {
	failed, err := b.Write(cmd.Context(), w)
	if err == nil && failed > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "%d of %d parts are incomplete; %s in the bundle says why.\n", failed, len(b.Collectors), support.SummaryFile)
	}
	return err
}

// saveBundle writes the bundle to a new file, and prints its path. If path is "", it chooses one.
func saveBundle(cmd *cobra.Command, b support.Bundle, path string) error {
	if path == "" {
		path = b.DefaultPath()
	}
	path, err := filepath.Abs(path)
	if err == nil {
		err = atomicfile.Create(path, func(w *os.File) error { return writeBundle(cmd, b, w) })
	}
	if err != nil {
		return fmt.Errorf("save the bundle: %w", err)
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), path)
	return err
}
