package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/store/cluster"
)

const recoverUsage = `usage: cairn-store recover [--dir DIR] [--dry-run] [--yes]

Makes this server the only member of a new store with this server's data. Use it when a majority
of the voters is lost for good. The store must not run. If the other servers may come back, start
them instead, and nothing is lost.

Changes that this server has not seen are lost. So first run the command with --dry-run on each
server that is left. Then recover on the one with the highest term, and of those with the highest
index. The present data are moved to DIR/damaged.

Flags:
`

// recoverStore makes this server the only member of a new store with its own data.
func recoverStore(ctx context.Context, args []string, t terminal) (err error) {
	flags := newFlags("recover", recoverUsage, t.err)
	dir := flags.String("dir", layout.StoreDir, "data directory")
	dry := flags.Bool("dry-run", false, "print what the command would do, and change nothing")
	conf := flags.String("config", sources.Effective, "the node's configuration")
	yes := flags.Bool("yes", false, "do not ask for confirmation")
	if err := parseAll(flags, args); err != nil {
		return err
	}
	if err := checkOwn(*conf); err != nil {
		return err
	}
	if !*dry {
		finished, err := cluster.FinishRestore(*dir)
		if err != nil {
			return err
		}
		if finished {
			fmt.Fprintf(t.out, "An interrupted recovery or restore in %s was nearly complete, and is complete now. Start the store.\n", *dir)
			return nil
		}
	}
	r, err := cluster.PrepareRecovery(ctx, *dir, quiet(t.err))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Discard()) }()
	printRecovery(t.out, *dir, r.Plan)
	if *dry {
		fmt.Fprintln(t.out, "Nothing was changed.")
		return nil
	}
	if err := t.confirm(ctx, *yes, "recover"); err != nil {
		return err
	}
	done, err := r.Apply(ctx)
	if err != nil {
		return err
	}
	printRestoreResult(t.out, done)
	printOthers(t.out, r.Plan.Others)
	return nil
}

func printRecovery(w io.Writer, dir string, p cluster.RecoveryPlan) {
	fmt.Fprintf(w, "Member    %s\nLog       ends with term %d, index %d\nRevision  %d, %d keys, %.1f MiB (read out at %s)\n", p.Member, p.Term, p.Index,
		p.Snapshot.Revision, p.Snapshot.Keys, float64(p.Snapshot.Size)/(1<<20), p.Snapshot.Time.UTC().Format(time.RFC3339))
	for _, f := range p.Findings {
		fmt.Fprintf(w, "Found     %s\n", f)
	}
	switch len(p.Others) {
	case 0:
		fmt.Fprintln(w, "Others    none known")
	default:
		fmt.Fprintf(w, "Others    %s\n", names(p.Others))
	}
	fmt.Fprintf(w, "\nRecovering in %s:\n", dir)
	fmt.Fprintln(w, "- makes this server the only member of a new store with these keys, under a new ID")
	if len(p.Others) > 0 {
		fmt.Fprint(w, "- loses changes that the others accepted without this server. This command cannot know how many. Do a dry run on\n"+
			"  each server that is left, and compare term and index: recover where the term is highest, and of those where the\n"+
			"  index is highest\n"+
			"- does not include the others: THEIR STORES MUST NOT RUN AGAIN WITH THEIR DATA. A majority of them would keep serving\n")
	}
	fmt.Fprintf(w, "- sets the data here aside, in %s/damaged, and keeps a snapshot of them in %[1]s/snapshots\n\n", dir)
}
