package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/linux/childerror"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Exit codes, documented in the help text.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitUnreachable = 3
)

const longHelp = `cairnctl shows and controls a Cairn node, and checks cloud-configs.

Run it as root on the node. It talks to the machine daemon (cairnd), or to init if the daemon is down. Commands that need
no node, such as "config check", "flash" and "release", run on any machine.

With --node it runs the command on a machine of a cluster, and needs only a kubeconfig. "cairnctl --node NAME help remote"
explains that, and "cairnctl --node NAME help" lists that machine's commands. With --site it does the same at a site
of a hub, with the hub's kubeconfig; see "cairnctl help reach" on any machine.

Exit codes:
  0  success
  1  the command failed, a checked file has problems, or a status shows that something is wrong
  2  wrong usage
  3  no Cairn node answers here; with --node or --site: the machine is not reachable, or the connection was lost`

// paths are where a node's sockets, logs, store and files are.
type paths struct{ daemon, init, logs, control, agent, store, storeProgram, storeDir, resolvConf, root string }

// section is a group of commands in the help.
type section struct {
	title    string
	commands []*cobra.Command
}

// errUnreachable says that no node answers here.
var errUnreachable = errors.New("no Cairn node answers here")

// errShown fails a command whose output already says what is wrong.
var errShown = errors.New("see the output")

// usageError is a wrong command line.
type usageError struct{ error }

// run executes one command line and returns the exit code.
func run(ctx context.Context, stdout, stderr io.Writer, args []string, p paths) int {
	if callerOf(ctx) == nil { // a remote caller must not get further with this machine's kubeconfig
		to, rest, err := splitRemote(args)
		if err != nil {
			return report(stderr, err)
		}
		if to != nil {
			return to.run(ctx, streams{in: os.Stdin, out: stdout, errs: stderr}, rest)
		}
	}
	cmd := newRoot(p)
	cmd.SetArgs(args)
	cmd.SetOut(stdout)
	cmd.SetErr(stderr)
	err := cmd.ExecuteContext(ctx)
	if parent, _ := ctx.Value(parentKey{}).(*childerror.Parent); err != nil && parent.Send(err) {
		stderr = io.Discard
	}
	return report(stderr, err)
}

type parentKey struct{}

// withParent makes run send its error to the program that has started cairnctl, if that has asked for it.
func withParent(ctx context.Context, parent *childerror.Parent) context.Context {
	return context.WithValue(ctx, parentKey{}, parent)
}

// report prints the error of a command, and returns its exit code.
func report(stderr io.Writer, err error) int {
	if err == nil {
		return exitOK
	}
	if !errors.Is(err, errShown) {
		fmt.Fprintln(stderr, "cairnctl:", err)
	}
	var usage usageError
	switch {
	case errors.As(err, &usage):
		return exitUsage
	case errors.Is(err, errUnreachable), errors.Is(err, remote.ErrUnreachable), errors.Is(err, remote.ErrLost):
		return exitUnreachable
	default:
		return exitFailed
	}
}

func newRoot(p paths) *cobra.Command {
	root := group("cairnctl", "Show and control a Cairn node", longHelp)
	root.SilenceUsage, root.SilenceErrors = true, true
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return usageError{fmt.Errorf("%w; see '%s --help'", err, cmd.CommandPath())}
	})
	for _, s := range sections(p) {
		root.AddGroup(&cobra.Group{ID: s.title, Title: s.title})
		for _, cmd := range s.commands {
			cmd.GroupID = s.title
			root.AddCommand(cmd)
		}
	}
	acceptForms(root)
	describeRemoteFlags(root)
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if err := refuseRemoteFlags(cmd); err != nil {
			return err
		}
		return callerOf(cmd.Context()).admit(cmd, args)
	}
	root.SetHelpCommand(helpCommand(p.root))
	return root
}

// onlyHelp annotates a command that prints its help and does nothing else.
const onlyHelp = "only-help"

// group returns a command that only has subcommands.
func group(name, short, long string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: name, Short: short, Long: long, Args: usage(cobra.NoArgs), Annotations: map[string]string{onlyHelp: "true"},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(commands...)
	return cmd
}

// usage makes the errors of an argument check usage errors.
func usage(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return usageError{fmt.Errorf("%w; see '%s --help'", err, cmd.CommandPath())}
		}
		return nil
	}
}

// finding is an error that comes with a value: show prints the value and then fails.
type finding struct{ error }

func (f finding) Unwrap() error { return f.error }

// show adds --output to cmd, and makes it print the value that get returns: as JSON, or by text.
func show[T any](cmd *cobra.Command, get func(ctx context.Context, args []string) (T, error), text func(w io.Writer, v T) error) *cobra.Command {
	format := cmd.Flags().StringP("output", "o", "text", "output format: text or json")
	choices(cmd, "output", "text", "json")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *format != "text" && *format != "json" {
			return usageError{fmt.Errorf("--output is text or json, not %q", *format)}
		}
		v, err := get(cmd.Context(), args)
		if err != nil && !errors.As(err, new(finding)) {
			return err
		}
		if *format == "text" {
			return errors.Join(text(cmd.OutOrStdout(), v), err)
		}
		enc := json.NewEncoder(cmd.OutOrStdout())
		enc.SetIndent("", "  ")
		return errors.Join(enc.Encode(v), err)
	}
	return cmd
}

// choices offers the values of a flag to the shell.
func choices(cmd *cobra.Command, flag string, values ...string) {
	completeFlag(cmd, flag, func(context.Context) []string { return values })
}

// completeFlag offers names as values of a flag to the shell.
func completeFlag(cmd *cobra.Command, flag string, names func(context.Context) []string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return completeArgument(names)(cmd, nil, typed)
	}) // fails only if there is no such flag: see TestCompletion
}

// completeTimeout bounds the question for names: a person waits at the prompt.
const completeTimeout = 2 * time.Second

// completeArgument offers names for the first argument to the shell.
func completeArgument(names func(context.Context) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), completeTimeout)
		defer cancel()
		return names(ctx), cobra.ShellCompDirectiveNoFileComp
	}
}

func versionCommand() *cobra.Command {
	type version struct {
		Version string `json:"version"`
	}
	return show(&cobra.Command{
		Use:     "version",
		Short:   "Print the version of cairnctl",
		Example: "  cairnctl version",
		Args:    usage(cobra.NoArgs),
	}, func(context.Context, []string) (version, error) {
		return version{release.Version}, nil
	}, func(w io.Writer, v version) error {
		_, err := fmt.Fprintln(w, v.Version)
		return err
	})
}
