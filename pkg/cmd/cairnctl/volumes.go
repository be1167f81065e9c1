//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const volumesLong = `List the volumes of the class local-path on this machine, with the space that each uses and the space that is left.

The list comes from the disks, so it needs no cluster. DIR lists one directory, such as that of a disk from another machine.

States:
  bound      a claim has it
  deleted    it is in the trash, for 7 days; for one day if its room ends a shortage of the disk;
             one that a recovery has superseded stays until you remove it
  orphaned   no PersistentVolume names it; it stays until you remove it
  released   its PersistentVolume has no claim
  elsewhere  its PersistentVolume is bound to another node
  unknown    the machine has not heard from its cluster`

const restoreVolumeLong = `Give a deleted, orphaned or released volume of this machine to its claim again.

Name the volume by its ID, or by NAMESPACE/CLAIM if there is only one. If the claim does not exist, the cluster creates it. If
the claim has a new volume on this machine, that one's files go to the trash, and its pods are restarted.`

const createEmptyLong = `Give an empty directory to a claim whose own is lost, so that its pods start.

Run it on the machine whose status names the claim. If the volume's node is gone, run it on a server: the volume then moves to
that server. The command never deletes files.`

const moveVolumeLong = `Bind the volume of a claim to another node, and restart its pods there. Run it on a server.

It copies no files: use it after the disk has moved. If NODE lacks the directory, the pods wait, and its status says so.
If the volume's present node is still in the cluster, the command asks first.`

// volumeReport is what cairnctl volumes shows.
type volumeReport struct {
	volumes.Disk                // the first directory
	OtherDisks   []volumes.Disk `json:"other_disks,omitempty"`
	Volumes      []volumes.Used `json:"volumes"`
	// Status is the volumes' part of cairnctl status.
	Status *status.Volumes `json:"status,omitempty"`
}

func volumesCommand(n node) *cobra.Command {
	cmd := show(&cobra.Command{
		Use: "volumes [DIR]", Short: "List this machine's volumes, and bring deleted or lost ones back", Long: volumesLong,
		Example: "  cairnctl volumes\n  cairnctl volumes /var/mnt/ssd/volumes --output json",
		Args:    usage(cobra.MaximumNArgs(1)),
	}, n.reportVolumes, printVolumes)
	cmd.AddCommand(restoreVolumeCommand(n), removeVolumeCommand(n), createEmptyCommand(n), moveVolumeCommand(n), recoverVolumesCommand(n),
		receiveVolumesCommand(n))
	return cmd
}

func restoreVolumeCommand(n node) *cobra.Command {
	r := volumes.Request{Verb: volumes.Restore}
	cmd := &cobra.Command{
		Use: "restore ID|NAMESPACE/CLAIM", Short: "Bring a deleted or orphaned volume back", Long: restoreVolumeLong,
		Example: "  cairnctl volumes restore shop/sales\n  cairnctl volumes restore 5f3a09c1 --claim shop/sales-of-monday",
		Args:    usage(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Directory = args[0]
			return n.askVolumes(cmd, r)
		},
	}
	cmd.Flags().StringVar(&r.Claim, "claim", "", "give the files to this `NAMESPACE/CLAIM`, not to the claim that had them")
	cmd.Flags().StringVar(&r.Dir, "dir", "", "also look for the volume in this `DIR`")
	return cmd
}

func removeVolumeCommand(n node) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "remove ID|NAMESPACE/CLAIM", Short: "Delete the files of a deleted or orphaned volume now, permanently",
		Example: "  cairnctl volumes remove 5f3a09c1\n  cairnctl volumes remove shop/sales --yes",
		Args:    usage(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			l, _ := n.inspector().VolumeList() // the trash needs none
			dirs, _ := l.Scan()                // a disk that fails must not hide the others
			d, err := volumes.Find(dirs, args[0])
			if err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "This deletes the files of %s (%s) permanently.\n", d.ClaimName(), d.State)
			if err := confirm(cmd, yes, "remove"); err != nil {
				return err
			}
			if d.State != volumes.Deleted { // the node knows best whether a claim has it
				return n.askVolumes(cmd, volumes.Request{Verb: volumes.Remove, Directory: d.ID})
			}
			if err := d.Remove(time.Now()); err != nil {
				return err
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "Removed %s.\n", d.Path)
			return err
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return cmd
}

func createEmptyCommand(n node) *cobra.Command {
	return &cobra.Command{
		Use: "create-empty NAMESPACE/CLAIM", Short: "Let a claim whose files are lost start with an empty directory", Long: createEmptyLong,
		Example: "  cairnctl volumes create-empty shop/sales",
		Args:    usage(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := n.askVolumes(cmd, volumes.Request{Verb: volumes.CreateEmpty, Claim: args[0]}); err != nil {
				return err
			}
			l, err := n.inspector().VolumeList()
			if l.IsStranded(args[0]) {
				return n.moveVolume(cmd, args[0], l.Node)
			}
			return err
		},
	}
}

func moveVolumeCommand(n node) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "move NAMESPACE/CLAIM NODE", Short: "Bind a volume to the node that has its disk now", Long: moveVolumeLong,
		Example: "  cairnctl volumes move shop/sales till-08",
		Args:    usage(cobra.ExactArgs(2)),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := n.confirmMove(cmd, yes, args[0], args[1]); err != nil {
				return err
			}
			return n.moveVolume(cmd, args[0], args[1])
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return cmd
}

// confirmMove asks before a volume leaves a node that still exists, because that node may have the newer files.
func (n node) confirmMove(cmd *cobra.Command, yes bool, claimName, to string) error {
	l, err := n.inspector().VolumeList()
	if err != nil {
		return err
	}
	from, ok := l.LeftBehind(claimName, to)
	if !ok {
		return nil
	}
	cmd.PrintErrf("%s is on %s, which is still in the cluster. No files are copied: its pods will see only what %s has, which may be older.\n",
		claimName, from, to)
	return confirm(cmd, yes, "move")
}

func (n node) askVolumes(cmd *cobra.Command, r volumes.Request) (err error) {
	if r.Dir != "" {
		if r.Dir, err = filepath.Abs(r.Dir); err != nil {
			return err
		}
	}
	message, err := volumes.Ask(cmd.Context(), filepath.Join(n.root, volumes.Socket), r)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), message)
	return err
}

// moveVolume returns when this machine's status knows of the move, or after some seconds.
func (n node) moveVolume(cmd *cobra.Command, claimName, to string) error {
	namespace, claim, _ := strings.Cut(claimName, "/")
	if namespace == "" || claim == "" {
		return usageError{fmt.Errorf("a claim must be given as NAMESPACE/CLAIM, not %q", claimName)}
	}
	if _, err := askControl(cmd.Context(), n, func(c *controlapi.Client, ctx context.Context) (any, error) {
		return nil, c.MoveVolume(ctx, controlapi.MoveRequest{Namespace: namespace, Claim: claim, Node: to})
	}); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), 5*time.Second)
	defer cancel()
	_ = retry.Poll(ctx, 100*time.Millisecond, func(context.Context) bool { // the move is done either way
		l, _ := n.inspector().VolumeList()
		return l.IsOn(claimName, to)
	})
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "The volume of %s is bound to %s.\n", claimName, to)
	return err
}

func printVolumeStatus(w io.Writer, v *status.Volumes) {
	if v == nil {
		return
	}
	if len(v.Problems) > 0 {
		fmt.Fprint(w, "\nPROBLEMS OF VOLUMES\n")
	}
	for _, p := range v.Problems {
		table.Printf(w, "%s. %s\n", p.Text, p.Advice)
	}
	if len(v.Warnings) > 0 {
		fmt.Fprintf(w, "\nWARNINGS OF VOLUMES\n%s\n", strings.Join(v.Warnings, "\n"))
	}
}

func (n node) reportVolumes(ctx context.Context, args []string) (r volumeReport, err error) {
	r.Status = n.inspector().Volumes(ctx)
	l, _ := n.inspector().VolumeList() // Status has the error
	if len(args) > 0 {
		l.Dirs = args
	}
	if _, err := os.ReadDir(l.Dirs[0]); err != nil {
		return r, fmt.Errorf("%w; see 'cairnctl help volumes'", err)
	}
	if disks := l.Disks(); len(disks) > 0 {
		r.Disk, r.OtherDisks = disks[0], disks[1:]
	}
	dirs, unreadable := l.Scan()
	if r.Volumes, err = volumes.Measure(ctx, dirs); err != nil {
		return r, err
	}
	if unreadable != nil {
		return r, finding{unreadable}
	}
	return r, nil
}

func printVolumes(w io.Writer, r volumeReport) error {
	t := table.New(w)
	fmt.Fprintln(t, "NAMESPACE\tCLAIM\tUSED\tID\tSTATE")
	for _, v := range r.Volumes {
		state := string(v.State)
		if v.Superseded {
			state += fmt.Sprintf(" %s, superseded and kept", v.Deleted.Format("2006-01-02 15:04"))
		} else if v.State == volumes.Deleted {
			state += fmt.Sprintf(" %s, %s left", v.Deleted.Format("2006-01-02 15:04"), status.Seconds(v.HoursLeft*3600).Rough())
		}
		table.Printf(t, "%s\t%s\t%s\t%s\t%s\n", v.Namespace, v.Claim, mebibytes(v.UsedBytes), v.ID, state)
	}
	fmt.Fprintln(t)
	for _, d := range append([]volumes.Disk{r.Disk}, r.OtherDisks...) {
		table.Printf(t, "%.1f of %.1f GiB are free in %s.\n", float64(d.FreeBytes)/(1<<30), float64(d.SizeBytes)/(1<<30), d.Dir)
	}
	printVolumeStatus(t, r.Status)
	return t.Flush()
}
