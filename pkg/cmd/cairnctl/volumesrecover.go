//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/recovery"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/problem"
)

const recoverVolumesLong = `Bring the volumes of a dead machine back on another one, from the newest backup that has them. Run it on a server.

The command says how old the data are, and asks. Then it unpacks them, binds the claims to the new machine, and waits for their pods.
Nothing reboots. If it is interrupted, run it again.

NODE stands for all volumes of that machine. A claim brings along the other claims of its pods. You may also name a claim whose machine runs
but lacks its directory, as a replacement does.

The backups are those at the target of this server's cairn.backup. Their key is cairn.backup.passphrase, or the one in --key-file. Neither
the key nor the backup leaves this server. If the dead machine returns, its own files go to its trash, and stay there.

See "cairnctl help volumes".`

func recoverVolumesCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "recover NODE|NAMESPACE/CLAIM", Short: "Bring a dead machine's volumes back on another one, from a backup", Long: recoverVolumesLong,
		Example: "  cairnctl volumes recover shop-2\n" +
			"  cairnctl --node shop-1 volumes recover shop-2 --key-file backup.key --yes\n" +
			"  cairnctl volumes recover shop/sales --to till-08 --from /var/tmp/monday.age\n" +
			"  cairnctl volumes recover till-07 --config till-07.yaml --dry-run",
		Args: usage(cobra.ExactArgs(1)),
	}
	var r recovery.Recovery
	var yes bool
	flags := cmd.Flags()
	keyFile := keyFileFlag(cmd)
	flags.Lookup("key-file").Usage = "`FILE` with the age identity, SSH private key or passphrase; - is standard input (default: cairn.backup.passphrase, or ask)"
	from := flags.String("from", "", "take this backup `FILE`, or the newest in this directory (default: the target of cairn.backup)")
	configs := flags.StringArray("config", nil, "config `file` with the cairn.backup to use; may be repeated (default: this machine's configuration)")
	flags.StringVar(&r.To, "to", "", "put the volumes on this server or agent `NODE` (default: this server, or another that can run the pods)")
	flags.BoolVar(&r.AllowEmpty, "allow-empty", false, "let claims that no backup has start with an empty directory")
	flags.BoolVar(&r.DryRun, "dry-run", false, "only say what would be recovered, and how old it is")
	flags.BoolVar(&yes, "yes", false, "do not ask")
	return show(cmd, func(ctx context.Context, args []string) (result recovery.Result, err error) {
		if r.Library, err = n.openLibrary(cmd, *from, *configs, *keyFile); err != nil {
			return result, err
		}
		own, _ := n.inspector().VolumeList() // the Receiver refuses a machine without one
		r.Ref, r.To, r.Own = strings.ToLower(args[0]), strings.ToLower(r.To), own.Node
		r.Cluster, r.Progress = ownCluster{n, own.Node}, r.Library.Notes
		r.Confirm = func(all []recovery.Volume) error {
			printRecovery(r.Progress, all, "gets")
			return confirm(cmd, yes, "recover")
		}
		result, err = r.Run(ctx)
		if errors.Is(err, backup.ErrWrongKey) {
			err = fmt.Errorf("%w; name the file with its key by --key-file, or another backup by --from", err)
		}
		if err != nil && len(result.Volumes) == 0 {
			return result, err
		}
		if err = cmp.Or(err, result.Err()); err != nil {
			return result, finding{err}
		}
		return result, nil
	}, func(w io.Writer, result recovery.Result) error { return printRecovered(w, result, r.DryRun) })
}

// openLibrary returns the backups that the flags name, with their key.
func (n node) openLibrary(cmd *cobra.Command, from string, configs []string, keyFile string) (*recovery.Library, error) {
	c, err := backupConfig(n.root, configs)
	if err != nil {
		return nil, err
	}
	lib := &recovery.Library{Notes: &lockedWriter{w: cmd.ErrOrStderr()}}
	lib.Meter = &readMeter{w: lib.Notes}
	if from != "" {
		lib.Source, err = recovery.SourceAt(from)
	} else if c.Cairn.Backup.HasTarget() {
		lib.Source, err = target.Open(c, func() {})
	}
	if err != nil {
		return nil, err
	}
	if lib.Identities, err = identitiesFor(cmd, c, keyFile); err != nil {
		return nil, err
	}
	lib.Keys, err = backup.LoadClusterKeys(filepath.Join(n.root, layout.StateDir))
	return lib, explain(err)
}

// readMeter reports how much was written to it, but only while that grows: a question may come in between.
type readMeter struct {
	w        io.Writer
	bytes    int64
	reported time.Time
}

func (m *readMeter) Write(p []byte) (int, error) {
	if m.bytes == 0 {
		m.reported = time.Now()
	}
	if m.bytes += int64(len(p)); time.Since(m.reported) >= meterInterval {
		m.reported = time.Now()
		fmt.Fprintf(m.w, "Read: %s\n", mebibytes(m.bytes))
	}
	return len(p), nil
}

// printRecovery says for each volume which files it gets, or has.
func printRecovery(w io.Writer, all []recovery.Volume, verb string) {
	for _, v := range all {
		if v.Backup == "" {
			table.Printf(w, "%s %s an EMPTY directory on %s: no backup has it.\n", v.Claim, verb, v.To)
		} else {
			table.Printf(w, "%s %s its files of %s on %s: %s old, %s, from %s.\n", v.Claim, verb, v.Time.UTC().Format(time.RFC3339), v.To,
				status.InSeconds(max(time.Since(v.Time), 0)).Rough(), mebibytes(v.Bytes), v.Backup)
		}
		if v.Warning != "" {
			table.Printf(w, "  warning: %s\n", v.Warning)
		}
	}
}

func printRecovered(w io.Writer, r recovery.Result, dryRun bool) error {
	if len(r.Volumes)+len(r.Skipped) == 0 {
		return printLines(w, []string{"No volume is on that node."})
	}
	if dryRun {
		printRecovery(w, r.Volumes, "would get")
	} else {
		printRecovery(w, r.Volumes, "has")
	}
	for _, s := range r.Skipped {
		table.Printf(w, "%s is not recovered: %s.\n", s.Claim, s.Reason)
	}
	for _, pod := range r.Unready {
		table.Printf(w, "The pod %s is not ready yet.\n", pod)
	}
	return nil
}

// receiveVolumesCommand is what a recovery runs on another machine.
func receiveVolumesCommand(n node) *cobra.Command {
	return &cobra.Command{
		Use: "receive [ID]", Short: "Unpack the volumes that a recovery sends", Hidden: true,
		Example: "  cairnctl volumes receive 5f3a09c1", Args: usage(cobra.MaximumNArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			return n.receiveVolumes(cmd.Context(), cmd.InOrStdin(), strings.Join(args, ""))
		},
	}
}

func (n node) receiveVolumes(ctx context.Context, excerpt io.Reader, id string) error {
	l, err := n.inspector().VolumeList()
	if err != nil {
		return err
	}
	return recovery.Receiver{List: l, Lock: filepath.Join(n.root, volumes.StagingLock)}.Receive(ctx, excerpt, id)
}

// ownCluster is the recovery.Cluster of this server.
type ownCluster struct {
	node
	name string
}

func (o ownCluster) Losses(ctx context.Context, ref, to string) ([]volumes.Loss, error) {
	return askControl(ctx, o.node, func(c *controlapi.Client, ctx context.Context) ([]volumes.Loss, error) { return c.Losses(ctx, ref, to) })
}

func (o ownCluster) Rebind(ctx context.Context, l volumes.Loss, id string) error {
	_, err := askControl(ctx, o.node, func(c *controlapi.Client, ctx context.Context) (any, error) {
		return nil, c.Rebind(ctx, controlapi.RebindRequest{Loss: l, ID: id})
	})
	return err
}

func (o ownCluster) Answers(ctx context.Context, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return runOnOther(ctx, name, nil, "version") == nil
}

func (o ownCluster) Send(ctx context.Context, name string, excerpt io.Reader, id string) error {
	if name == o.name {
		return o.receiveVolumes(ctx, excerpt, id)
	}
	return runOnOther(ctx, name, excerpt, strings.Fields("volumes receive "+id)...)
}

// runOnOther runs cairnctl on another machine, with this server's kubeconfig. If that fails, the error has its message.
func runOnOther(ctx context.Context, name string, in io.Reader, args ...string) error {
	client, err := login(ctx, serverKubeconfig, "")
	if err != nil {
		return err
	}
	var message bytes.Buffer
	code, err := client.Run(ctx, name, remote.Command{Args: args, Stdin: in, Stdout: io.Discard, Stderr: cappedWriter{&message}})
	switch {
	case err != nil || code == exitOK:
		return err
	case code == exitUsage:
		return fmt.Errorf("the release of %s cannot take a recovered volume; upgrade it, or choose another node with --to", name)
	}
	return fmt.Errorf("on %s: %s", name, problem.Printable(strings.TrimPrefix(message.String(), "cairnctl: ")))
}

// cappedWriter keeps the beginning of what another machine prints.
type cappedWriter struct{ b *bytes.Buffer }

func (c cappedWriter) Write(p []byte) (int, error) {
	const most = 4 << 10
	c.b.Write(p[:min(len(p), most-c.b.Len())])
	return len(p), nil
}
