//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

func storeSnapshotCommand(n node) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Take a snapshot now",
		Long: "Take a snapshot now. The leader keeps it beside those that it takes every six hours. Keep copies on another machine.\n" +
			"An etcd can read it, too.",
		Example: "  cairnctl store snapshot\n  cairnctl store snapshot --output-file /tmp/before-the-change.db",
		Args:    usage(cobra.NoArgs),
	}
	cmd.Flags().StringVar(&file, "output-file", "", "also copy it to `FILE`, which must not exist")
	return n.takes(cmd, func([]string) string { return file })
}

func storeExportCommand(n node) *cobra.Command {
	return n.takes(&cobra.Command{
		Use:   "export FILE",
		Short: "Take a snapshot and copy it to a file, for an etcd",
		Long: "Take a snapshot and copy it to FILE, which must not exist. Stop the API servers before: the snapshot lacks what they write\n" +
			"later. This command makes an etcd of it:\n\n" +
			"  etcdutl snapshot restore FILE --data-dir DIR",
		Example: "  cairnctl store export /tmp/state.db",
		Args:    usage(cobra.ExactArgs(1)),
	}, func(args []string) string { return args[0] })
}

// snapshot is one with the name of the member that keeps it.
type snapshot struct {
	storeapi.Snapshot
	on string
}

// takes makes cmd take a snapshot and copy it to a file, unless that is "".
func (n node) takes(cmd *cobra.Command, file func(args []string) string) *cobra.Command {
	copied := ""
	return show(cmd, func(ctx context.Context, args []string) (s snapshot, err error) {
		to := file(args)
		if _, err := os.Lstat(to); err == nil {
			return s, fmt.Errorf("%s exists: name a file that does not", to)
		}
		err = n.askStore(ctx, func(ctx context.Context, c *storeapi.Client) error {
			taken, err := c.Take(ctx)
			if err != nil {
				return err
			}
			s = snapshot{taken, taken.Member.String()}
			if st, err := c.Status(ctx); err == nil {
				s.on = memberName(st, taken.Member)
			}
			if to == "" {
				return nil
			}
			if err := atomicfile.Create(to, func(w *os.File) error { return c.Download(ctx, taken, w) }); err != nil {
				return finding{err}
			}
			copied = to
			return nil
		})
		return s, err
	}, func(w io.Writer, s snapshot) error {
		_, err := fmt.Fprintf(w, "Snapshot %s on %s: revision %d, %d keys, %s\n", s.Name, s.on, s.Revision, s.Keys, mebibytes(s.Size))
		if copied != "" {
			_, err = fmt.Fprintf(w, "Copied to %s, SHA-256 %s at its end\n", copied, s.Hash)
		}
		return err
	})
}

func storeSnapshotsCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use:   "snapshots",
		Short: "List the snapshots on all members",
		Long: "List the snapshots on all members that are online. Each snapshot is in /var/lib/cairn/store/snapshots of the member that\n" +
			"led when it was taken.",
		Example: "  cairnctl store snapshots",
		Args:    usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) (all []snapshot, err error) {
		err = n.askStore(ctx, func(ctx context.Context, c *storeapi.Client) (err error) {
			all, err = listSnapshots(ctx, c)
			return err
		})
		return all, err
	}, func(w io.Writer, all []snapshot) error {
		t := table.New(w)
		fmt.Fprint(t, "SNAPSHOT\tMEMBER\tTAKEN\tREVISION\tSIZE\n")
		for _, s := range all {
			table.Printf(t, "%s\t%s\t%s\t%d\t%s\n", s.Name, s.on, s.Time.UTC().Format(time.RFC3339), s.Revision, mebibytes(s.Size))
		}
		return t.Flush()
	})
}

// listSnapshots asks all members that are online. If some don't answer, its error is a finding beside the others' snapshots.
func listSnapshots(ctx context.Context, c *storeapi.Client) ([]snapshot, error) {
	s, err := c.Status(ctx)
	if err != nil {
		return nil, err
	}
	all, problems := []snapshot{}, []error(nil)
	for _, m := range append([]storeapi.Member{{Name: s.Name, Online: true}}, s.Members...) { // ID 0 is this member
		if m.ID == s.ID || !m.Online {
			continue
		}
		theirs, err := c.Snapshots(ctx, m.ID)
		if err != nil {
			problems = append(problems, fmt.Errorf("snapshots on %s: %w", m.Name, err))
		}
		for _, one := range theirs {
			all = append(all, snapshot{one, memberName(s, one.Member)})
		}
	}
	if err := errors.Join(problems...); err != nil {
		return all, finding{err}
	}
	return all, nil
}
