//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/linux/socketapi"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const storeLong = `Look after the store that keeps Kubernetes' state.

The stores of all servers form one cluster. It works as long as a quorum of its voters does. You can run these commands on
any server: the leader answers them.`

func storeCommand(n node) *cobra.Command {
	return group("store", "Look after the store that keeps Kubernetes' state", storeLong,
		storeStatusCommand(n), storeMembersCommand(n), storeRemoveCommand(n), storeLeaderCommand(n),
		storeSnapshotCommand(n), storeSnapshotsCommand(n), storeExportCommand(n), storeVerifyCommand(n),
		storeRestoreCommand(n, "restore"), storeRestoreCommand(n, "import"), storeRecoverCommand(n), storeRejoinCommand(n),
	)
}

// askStore calls f with a client of this node's store.
func (n node) askStore(ctx context.Context, f func(context.Context, *storeapi.Client) error) error {
	err := storeapi.At(n.paths.store)(ctx, f)
	if socketapi.TimedOut(err) {
		return explain(err)
	}
	if !socketapi.Down(err) {
		return err
	}
	if _, nodeErr := n.status(ctx); errors.Is(nodeErr, errUnreachable) {
		return nodeErr
	}
	return fmt.Errorf("the store does not answer: see 'cairnctl status' and 'cairnctl logs store' (%w)", err)
}

func (n node) storeStatus(ctx context.Context) (storeapi.Status, error) {
	return storeapi.Ask(n.askStore).Status(ctx)
}

func storeStatusCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use:     "status",
		Short:   "Show the store, its members and its newest snapshot",
		Long:    "Show the store, its members and its newest snapshot. The exit code is 1 if the store has no quorum.",
		Example: "  cairnctl store status\n  cairnctl store status --output json | jq .members",
		Args:    usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) (storeapi.Status, error) {
		s, err := n.storeStatus(ctx)
		if err == nil && !s.Quorum {
			err = finding{fmt.Errorf("the store has no quorum%s", after(": ", s.Message))}
		}
		return s, err
	}, printStore)
}

func storeMembersCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use:     "members",
		Short:   "List the members of the store's cluster",
		Example: "  cairnctl store members",
		Args:    usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) (storeapi.Status, error) { return n.storeStatus(ctx) }, printMembers)
}

// printStore prints facts, then the members.
func printStore(w io.Writer, s storeapi.Status) error {
	t := table.New(w)
	table.Printf(t, "Member\t%s (%s): %s\n", s.Name, s.ID, s.Phase)
	if s.Message != "" {
		table.Printf(t, "Message\t%s\n", s.Message)
	}
	table.Printf(t, "Leader\t%s, term %d\n", memberName(s, s.Leader), s.Term)
	table.Printf(t, "Quorum\t%s, %s\n", yes(s.Quorum), s.VotersText())
	table.Printf(t, "Revision\t%s\n", dash(s.Revision != 0, fmt.Sprint(s.Revision)))
	table.Printf(t, "Size\t%s\n", dash(s.Size != 0, mebibytes(s.Size)))
	if u := s.Usage; u != nil {
		table.Printf(t, "Quota\t%s of %s in use; set by %s\n", mebibytes(u.Used), mebibytes(u.Quota), u.QuotaOf)
	}
	table.Printf(t, "Disk here\t%s for a durable write; heartbeat %s, election %s\n", round(s.Disk.Sync), round(s.Disk.Heartbeat), round(s.Disk.Election))
	table.Printf(t, "Snapshot\t%s\n", snapshotText(s))
	if s.SnapshotError != "" {
		table.Printf(t, "\tthe last attempt failed: %s\n", s.SnapshotError)
	}
	if err := t.Flush(); err != nil || len(s.Members) == 0 {
		return err
	}
	fmt.Fprintln(w)
	return printMembers(w, s)
}

func printMembers(w io.Writer, s storeapi.Status) error {
	if len(s.Members) == 0 {
		return fmt.Errorf("the members are not known here%s", after(": ", s.Message))
	}
	t := table.New(w)
	fmt.Fprint(t, "MEMBER\tROLE\tLEADER\tONLINE\tZONE\tADDRESSES\tID\n")
	for _, m := range s.Members {
		role := m.Role
		if m.Witness {
			role += ", witness"
		}
		online := "yes"
		if !m.Online {
			online = "no"
			if !m.LastSeen.IsZero() {
				online += ", seen " + m.LastSeen.UTC().Format(time.RFC3339)
			}
		}
		table.Printf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", m.Name, role, dash(m.Leader, "yes"), online,
			dash(m.Zone != "", m.Zone), dash(len(m.Addresses) > 0, strings.Join(m.Addresses, ",")), m.ID)
	}
	return t.Flush()
}

func snapshotText(s storeapi.Status) string {
	if s.Snapshot == nil {
		return "none"
	}
	return fmt.Sprintf("%s, revision %d, %s, on %s", s.Snapshot.Time.UTC().Format(time.RFC3339), s.Snapshot.Revision,
		mebibytes(s.Snapshot.Size), memberName(s, s.Snapshot.Member))
}

// memberName returns a member's name, or its ID if the name is not known.
func memberName(s storeapi.Status, id storeapi.ID) string {
	if id == 0 {
		return "none"
	}
	if id == s.ID {
		return s.Name
	}
	for _, m := range s.Members {
		if m.ID == id {
			return m.Name
		}
	}
	return id.String()
}

func storeRemoveCommand(n node) *cobra.Command {
	var online bool
	cmd := &cobra.Command{
		Use:   "remove NAME|ID",
		Short: "Remove a member from the store's cluster permanently",
		Long: "Remove a member from the store's cluster permanently, because its server does not come back. Then fewer members make a\n" +
			"quorum. If the server comes back nevertheless, run \"cairnctl store rejoin\" there.",
		Example:           "  cairnctl store remove till-3\n  cairnctl store remove 7f7e4a22e1320d7a",
		Args:              usage(cobra.ExactArgs(1)),
		ValidArgsFunction: completeArgument(n.memberNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			m, err := n.member(cmd.Context(), args[0])
			if err == nil {
				err = m.CheckRemove(online)
			}
			if err != nil {
				return err
			}
			err = n.askStore(cmd.Context(), func(ctx context.Context, c *storeapi.Client) error { return c.Remove(ctx, m.ID) })
			if err == nil {
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s (%s) is removed from the store's cluster\n", m.Name, m.ID)
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&online, "online", false, "remove it although it is online")
	return cmd
}

func storeLeaderCommand(n node) *cobra.Command {
	return &cobra.Command{
		Use:               "leader [NAME|ID]",
		Short:             "Make another member the leader",
		Long:              "Make another member the leader: the one you name, or any voter that is online. Writes wait for a moment.",
		Example:           "  cairnctl store leader\n  cairnctl store leader till-2",
		Args:              usage(cobra.MaximumNArgs(1)),
		ValidArgsFunction: completeArgument(n.memberNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			var to storeapi.ID
			if len(args) > 0 {
				m, err := n.member(cmd.Context(), args[0])
				if err != nil {
					return err
				}
				to = m.ID
			}
			err := n.askStore(cmd.Context(), func(ctx context.Context, c *storeapi.Client) error { return c.Lead(ctx, to) })
			if err == nil {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), "Another member leads now: see 'cairnctl store members'.")
			}
			return err
		},
	}
}

// member returns the store's member with a name or an ID.
func (n node) member(ctx context.Context, text string) (storeapi.Member, error) {
	s, err := n.storeStatus(ctx)
	if err != nil {
		return storeapi.Member{}, err
	}
	return s.Find(text)
}

func (n node) memberNames(ctx context.Context) (names []string) {
	s, _ := n.storeStatus(ctx) // no status: no names
	for _, m := range s.Members {
		names = append(names, m.Name)
	}
	return names
}

func round(d time.Duration) string { return d.Round(10 * time.Microsecond).String() }
