package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// right lets a level below admin run a command. No argument or flag of it may name a file or a URL, and the command must not print
// a secret.
type right struct {
	level   remote.Level
	command string
	args    bool   // the command may have arguments
	flags   string // those that it may have besides --output; NAME=VALUE must be given, with that value
}

// rights lists all that a caller below admin may do. So a new command or flag needs admin until somebody adds it here.
var rights = []right{
	{level: remote.View, command: "help", args: true},
	{level: remote.View, command: "version"},
	{level: remote.View, command: "status", flags: "verbose"},
	{level: remote.View, command: "logs", args: true, flags: "follow lines previous"},
	{level: remote.View, command: "support", flags: "file=-"},
	{level: remote.View, command: "volumes"},
	{level: remote.View, command: "firmware"},
	{level: remote.View, command: "config check"},
	{level: remote.View, command: "config show", args: true},
	{level: remote.View, command: "config diff", args: true},
	{level: remote.View, command: "config generations"},
	{level: remote.View, command: "upgrade status"},
	{level: remote.View, command: "upgrade history", args: true},
	{level: remote.View, command: "upgrade quarantine"},
	{level: remote.View, command: "cluster status"},
	{level: remote.View, command: "certificate list"},
	{level: remote.View, command: "kubeconfig list"},
	{level: remote.View, command: "token list"},
	{level: remote.View, command: "backup list"},
	{level: remote.View, command: "store status"},
	{level: remote.View, command: "store members"},
	{level: remote.View, command: "store snapshots"},

	{level: remote.Operate, command: "restart", args: true},
	{level: remote.Operate, command: "start", args: true},
	{level: remote.Operate, command: "reboot"},
	{level: remote.Operate, command: "upgrade", flags: "to dry-run prepare restart no-reboot"},
	{level: remote.Operate, command: "upgrade cancel", flags: "reason"},
	{level: remote.Operate, command: "upgrade quarantine", flags: "clear"},
	{level: remote.Operate, command: "rollback", flags: "reason"},
	{level: remote.Operate, command: "store snapshot"},
	{level: remote.Operate, command: "backup send", flags: "rate-limit"},
	// The machine's own configuration names the backup, and the command checks that all servers are off.
	{level: remote.Operate, command: "restore", flags: "promote=true yes"},
	{level: remote.Operate, command: "restore", flags: "promote=true yes key-file=-"},
}

// covers reports whether r allows a parsed command line.
func (r right) covers(cmd *cobra.Command, args []string) bool {
	if cmd.CommandPath() != "cairnctl "+r.command || len(args) > 0 && !r.args {
		return false
	}
	allowed := []string{"output"}
	for entry := range strings.FieldsSeq(r.flags) {
		name, value, fixed := strings.Cut(entry, "=")
		if fixed && cmd.Flag(name).Value.String() != value {
			return false
		}
		allowed = append(allowed, name)
	}
	covered := true
	cmd.Flags().Visit(func(given *pflag.Flag) { covered = covered && slices.Contains(allowed, given.Name) })
	return covered
}

// levelOf returns the lowest level that may run a parsed command line.
func levelOf(cmd *cobra.Command, args []string) remote.Level {
	if cmd.Annotations[onlyHelp] != "" {
		return remote.View
	}
	for _, r := range rights { // the lower level first
		if r.covers(cmd, args) {
			return r.level
		}
	}
	return remote.Admin
}

// caller is somebody who runs this process by "cairnctl --node".
type caller struct {
	level remote.Level
	ofHub bool
	gone  context.Context // ends when nobody waits for the command any more
}

type callerKey struct{}

// withCaller adds the caller to ctx if cairnd has started this process for one. From then on the process survives the loss of its
// caller and of its output.
func withCaller(ctx context.Context) context.Context {
	level, ok := os.LookupEnv(remote.LevelVariable)
	if !ok {
		return ctx
	}
	_ = os.Unsetenv(remote.LevelVariable) // it cannot fail; what the command starts acts for the machine
	signal.Ignore(syscall.SIGPIPE)
	gone, _ := signal.NotifyContext(context.Background(), syscall.SIGHUP) // for the life of the process
	ofHub := strings.HasPrefix(os.Getenv(remote.UserVariable), fleet.UserPrefix)
	return context.WithValue(ctx, callerKey{}, &caller{level: remote.Level(level), ofHub: ofHub, gone: gone})
}

// callerOf returns nil for a command that somebody runs on the machine itself.
func callerOf(ctx context.Context) *caller {
	c, _ := ctx.Value(callerKey{}).(*caller)
	return c
}

// admit returns an error if c may not run a parsed command line; nil may run all. A command that only reads then ends when c is gone.
func (c *caller) admit(cmd *cobra.Command, args []string) error {
	if c == nil {
		return nil
	}
	needed := levelOf(cmd, args)
	if !c.level.Includes(needed) && c.ofHub {
		return fmt.Errorf("this command line needs the level %s, and you have %s at this site. That takes the hub's ClusterRole %s, "+
			"and the site's cairn.fleet.allow must allow it; see `cairnctl help reach`", needed, c.level, needed.SiteRole())
	}
	if !c.level.Includes(needed) {
		return fmt.Errorf("this command line needs the level %s, and you have %s on this machine. The ClusterRole %s grants it; see `cairnctl help remote`",
			needed, c.level, needed.Role())
	}
	if needed != remote.View {
		return nil
	}
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, cancel := context.WithCancel(cmd.Context())
		defer cancel()
		defer context.AfterFunc(c.gone, cancel)()
		cmd.SetContext(ctx)
		if err := run(cmd, args); c.gone.Err() == nil {
			return err
		}
		return fmt.Errorf("%w: cairnd is stopping", remote.ErrLost) // a caller that has left does not read this
	}
	return nil
}
