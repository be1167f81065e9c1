//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/stage"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/store/offline"
)

const restoreBackupLong = `Bring a cluster back from a file of "cairnctl backup", on a blank machine, one of its servers, or an agent.

The command first unpacks and checks the whole backup. If that fails, nothing has changed. Then the machine reboots and takes
the backup's state. What it had before is kept in /var/lib/cairn/replaced, and replaced volumes stay in the trash for a day at
least. If there is no room to keep them, the command refuses.

A blank machine takes the place of the server that made the backup, with its volumes and its configuration. What the machine's
own config files say wins, so it may have another name and address.

If the servers are dead and there is no spare machine, run the command on one agent with --promote. It becomes the server, and
keeps its name, address, images and volumes. The other agents find it by themselves. FILE may then be a folder, or be left out:
the command takes the newest backup of a server there, or at the target of cairn.backup. See "cairnctl help dead-machine".

With several servers, run the command on one of them. Then run it on each of the others with --join.

FILE may be - for standard input. See "cairnctl help backup".`

func restoreCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore [FILE]", Short: "Bring the cluster back from a backup, and reboot", Long: restoreBackupLong,
		Example: "  cairnctl restore /var/tmp/monday.age\n" +
			"  ssh root@till-1 cairnctl restore /var/tmp/monday.age --key-file - --yes < backup.key\n" +
			"  cairnctl restore /var/tmp/monday.age --join 10.0.0.2\n" +
			"  cairnctl restore --promote /var/lib/usb\n" +
			"  cairnctl restore --promote --config /var/tmp/server.yaml --key-file /var/tmp/backup.key",
		Args: usage(cobra.MaximumNArgs(1)),
	}
	r := stage.Restore{Root: n.root, Init: viaDaemon{n}, Store: n.askStore, Tool: offline.Tool{Program: n.storeProgram}, Network: stage.OwnNetwork()}
	source := restoreSource{cmd: cmd, root: n.root, keyFile: keyFileFlag(cmd)}
	var yes, staged bool
	flags := cmd.Flags()
	flags.StringVar(&r.Join, "join", "", "join the server at `ADDRESS`, which was restored first")
	flags.BoolVar(&r.Promote, "promote", false, "make this agent the server, in the place of the dead one")
	flags.StringArrayVar(&source.configFiles, "config", nil,
		"with --promote and without FILE: the server's config `file`, for its cairn.backup (default: this machine's configuration)")
	flags.BoolVar(&r.VolumesOnly, "volumes-only", false, "restore only the volumes' files")
	flags.BoolVar(&r.KeepVolumes, "keep-volumes", false, "keep the files of volumes that this machine has")
	flags.BoolVar(&r.KeepConfig, "keep-config", false, "do not take the backup's configuration")
	flags.BoolVar(&r.Force, "force", false, "restore although another server of the cluster runs")
	flags.BoolVar(&yes, "yes", false, "don't ask")
	flags.BoolVar(&r.FromSeed, "from-seed", false, "init runs the command at a first boot, and reboots by itself")
	_ = flags.MarkHidden("from-seed") // it exists
	show(cmd, func(ctx context.Context, args []string) (result stage.Result, err error) {
		if r.Join, err = stage.JoinHost(r.Join); err != nil {
			return result, fmt.Errorf("%w: %w", errNotConfirmed, usageError{err})
		}
		if c := callerOf(ctx); c != nil && !c.level.Includes(remote.Admin) {
			if r.Watch = stage.RebootTime; !yes { // before the download and the watch
				return result, fmt.Errorf("%w: give --yes if you agree that the cluster goes back to its newest backup", errNotConfirmed)
			}
		}
		var b *backupFile
		r.Progress = cmd.ErrOrStderr()
		defer source.close()
		if r.Name, err = source.find(ctx, r, args); err != nil {
			return result, err
		}
		r.Open = func() (_ *backup.Reader, err error) {
			if b, err = source.open(r.Name); err != nil {
				return nil, err
			}
			return b.Reader, nil
		}
		r.Confirm = func(h backup.Header, c stage.Choice) error {
			describeRestore(cmd.ErrOrStderr(), h, c)
			warn(cmd, slices.Concat(h.Warnings, c.Notes))
			if r.FromSeed {
				return nil
			}
			err := confirm(cmd, yes, "restore")
			if err == nil {
				b.showProgress(cmd.ErrOrStderr())
			}
			return err
		}
		result, err = r.Stage(ctx)
		if b != nil {
			b.close()
		}
		staged = err == nil
		return result, err
	}, printRestored)
	stageAndPrint := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := stageAndPrint(cmd, args) // first: the reboot ends the ssh session
		if staged && !r.FromSeed {
			err = errors.Join(err, r.Reboot(context.WithoutCancel(cmd.Context())))
		}
		return err
	}
	return cmd
}

// describeRestore tells the owner what they agree to.
func describeRestore(w io.Writer, h backup.Header, c stage.Choice) {
	fmt.Fprintf(w, "This backup was made on %s at %s. Restoring it:\n", h.Node, h.Time.Format(time.RFC3339))
	say := func(when bool, format string, args ...any) {
		if when {
			fmt.Fprintf(w, "- "+format+"\n", args...)
		}
	}
	say(c.Promote, "makes this agent the server in the place of %s, which must not serve again; its own name, images and volumes stay", h.Node)
	say(c.IsNew && !c.Promote, "makes this machine a server of that cluster, and sets its present cluster aside")
	say(c.Join != "", "sets this machine's store aside, and copies that of %s", c.Join)
	say(c.Cluster && c.Join == "" && h.StoreBytes > 0, "takes the cluster back to that time: later changes of its objects are lost")
	say(c.Promote, "takes the tokens and the cluster's settings of %s", h.Node)
	say(c.Config && !c.Promote, "takes the configuration of %s, except where this machine has its own", h.Node)
	for _, v := range c.Volumes {
		say(true, "gives the claim %s the files that it had then", v)
	}
	say(c.StaticPods, "replaces this machine's static pods by %s", strings.Join(h.StaticPods, ", "))
	say(len(c.AddedPods) > 0, "adds the static pods %s", strings.Join(c.AddedPods, ", "))
	say(c.Cluster && !c.IsNew, "keeps out the kubeconfigs, tokens and nodes that this server knows as revoked or removed")
	say(c.Cluster && c.Join == "" && h.StoreBytes > 0, "ends the kubeconfigs that were made later")
	say(c.Access != nil, "ends the join tokens of `cairnctl token create`")
	say(true, "reboots this machine")
	printOmissions(w, h.LeftOut, h.Recipients)
	if c.Access != nil {
		printAccess(w, *c.Access)
	}
}

// printAccess lists who counts again after a restore on a blank machine.
func printAccess(w io.Writer, a stage.Access) {
	if len(a.Kubeconfigs)+len(a.Nodes)+len(a.ConfigTokens) == 0 {
		return
	}
	t := table.New(w)
	fmt.Fprint(t, "This machine cannot know who was put out after the backup. These count again:\n")
	for _, k := range a.Kubeconfigs {
		table.Printf(t, "  kubeconfig %s\tof %s%s, until %s\n", k.ID, k.User, after(" in ", strings.Join(k.Groups, ",")), k.Expires.Format(time.RFC3339))
	}
	for _, name := range a.Nodes {
		table.Printf(t, "  node %s\n", name)
	}
	for _, key := range a.ConfigTokens {
		table.Printf(t, "  %s of the first server, unless its config file has another now\n", key)
	}
	fmt.Fprint(t, "After the restore, put them out again with `cairnctl kubeconfig revoke ID` and `kubectl delete node NAME`.\n")
	_ = t.Flush() // the question fails too
}

func printRestored(w io.Writer, r stage.Result) error {
	if len(r.Others) > 0 {
		fmt.Fprintln(w, "The cluster had further members. Run this on each, with the address of this machine, or remove it from the cluster:")
	}
	for _, m := range r.Others {
		if m.Witness {
			fmt.Fprintf(w, "  %s: cairnctl store rejoin\n", m.Name)
		} else {
			fmt.Fprintf(w, "  %s: cairnctl restore FILE --join ADDRESS\n", m.Name)
		}
	}
	if r.Replaced != "" {
		fmt.Fprintf(w, "This machine's former files go to %s; delete that when nothing is missing.\n", r.Replaced)
	}
	_, err := fmt.Fprintln(w, "The backup is complete and unpacked. The machine reboots now; then see `cairnctl status`.")
	return err
}
