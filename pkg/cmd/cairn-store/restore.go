package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/sirupsen/logrus"

	"github.com/cairn-os/cairn/pkg/cluster/atrest"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/store/cluster"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/snapshot"
)

const restoreUsage = `usage: cairn-store restore --from FILE [--dir DIR] [--yes]

Makes this server the only member of a new store with the data of the snapshot FILE. The
snapshot may be from this store or from an etcd ("etcdctl snapshot save"). The store must not
run. The present data are moved to DIR/damaged.

Flags:
`

// restore replaces a server's data with a snapshot.
func restore(ctx context.Context, args []string, t terminal) error {
	flags := newFlags("restore", restoreUsage, t.err)
	dir := flags.String("dir", layout.StoreDir, "data directory")
	from := flags.String("from", "", "snapshot to restore")
	conf := flags.String("config", sources.Effective, "the node's configuration")
	after := flags.Int64("after", 0, "a revision that clients may have seen; the store begins after it")
	yes := flags.Bool("yes", false, "do not ask for confirmation")
	if err := parseAll(flags, args); err != nil {
		return err
	}
	if err := checkOwn(*conf); err != nil {
		return err
	}
	if *from == "" {
		return errors.New("restore: --from FILE is needed; see cairn-store restore --help")
	}
	// An interrupted restore must be complete before the next one is planned.
	if _, err := cluster.FinishRestore(*dir); err != nil {
		return err
	}
	plan, err := cluster.PlanRestore(*dir, *from)
	if err != nil {
		return err
	}
	printRestore(t.out, *dir, plan)
	if err := t.confirm(ctx, *yes, "restore"); err != nil {
		return err
	}
	done, err := cluster.RestoreAfter(ctx, *dir, *from, *after, quiet(t.err))
	if err != nil {
		return err
	}
	printRestoreResult(t.out, done)
	printOthers(t.out, plan.Others)
	return nil
}

func printRestore(w io.Writer, dir string, p cluster.RestorePlan) {
	printSnapshot(w, p.Snapshot)
	fmt.Fprintf(w, "\nRestoring it in %s:\n", dir)
	if p.Former == 0 {
		fmt.Fprintln(w, "- makes a new store; there are no readable data here")
	} else {
		fmt.Fprintf(w, "- sets the data of member %s aside, in %s/damaged\n", p.Former, dir)
		fmt.Fprintf(w, "- loses every change after revision %d\n", p.Snapshot.Revision)
	}
	if len(p.Newer) > 0 {
		fmt.Fprintf(w, "- restores an older state than the newest snapshot here: %s (revision %d)\n", p.Newer[0].Path, p.Newer[0].Revision)
	}
	fmt.Fprintf(w, "- raises revisions by at least %d, so that no client takes old data for new\n", snapshot.DefaultBump)
	if len(p.Others) > 0 {
		fmt.Fprintf(w, "- does not include %s: STOP THE STORE THERE FIRST, or they keep serving the old data\n", names(p.Others))
	}
	fmt.Fprintln(w)
}

func printRestoreResult(w io.Writer, done cluster.RestoreResult) {
	fmt.Fprintf(w, "Restored %d keys; the store begins with revision %d, as member %s.\n", done.Keys, done.Revision, done.Member)
	if done.SetAside != "" {
		fmt.Fprintf(w, "The former data are in %s; remove them when nothing is missing.\n", done.SetAside)
	}
	if done.Moved > 0 {
		fmt.Fprintf(w, "%d keys, written by an etcd together with others in one transaction, have new revisions.\n", done.Moved)
	}
	if done.LostLeases > 0 {
		fmt.Fprintf(w, "%d keys will not expire, because their lease is not in the snapshot.\n", done.LostLeases)
	}
}

// printOthers says what to do with the former cluster's members.
func printOthers(w io.Writer, others []peer.Entry) {
	if len(others) == 0 {
		return
	}
	fmt.Fprintf(w, "The other servers (%s) do not belong to this store any more. Run `cairnctl store rejoin` on each:\n"+
		"it joins again and copies the data from here.\n", names(others))
}

func names(entries []peer.Entry) string {
	var all []string
	for _, e := range entries {
		all = append(all, fmt.Sprintf("%s at %s", e.Name, strings.Join(e.Addresses, " and ")))
	}
	return strings.Join(all, ", ")
}

const verifyUsage = `usage: cairn-store verify [--encryption FILE [--own]] FILE

Reads all of the snapshot FILE and compares it with the hash at its end, and says what is in it.

Flags:
`

func verify(args []string, t terminal) error {
	flags := newFlags("verify", verifyUsage, t.err)
	encryption := flags.String("encryption", "", "refuse the snapshot unless the keys in this EncryptionConfiguration decrypt its Secrets")
	own := flags.Bool("own", false, "also refuse it if it has no encrypted Secret, as every snapshot of a Cairn cluster has")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() != 1 {
		return errors.New("verify: one FILE is needed; see cairn-store verify --help")
	}
	s, err := snapshot.Open(flags.Arg(0))
	if err != nil {
		return err
	}
	defer s.Close()
	if *encryption != "" {
		if err := checkSecrets(s, *encryption, *own); err != nil {
			return err
		}
	}
	printSnapshot(t.out, s.Info)
	return nil
}

// checkSecrets refuses a snapshot with which this server's API server would never start.
func checkSecrets(s *snapshot.Snapshot, encryption string, mustBeOwn bool) error {
	data, err := os.ReadFile(encryption)
	if err != nil {
		return fmt.Errorf("this server lacks the key of Secrets; restore a backup with `cairnctl restore`: %w", err)
	}
	keys, err := atrest.Parse(data)
	if err != nil {
		return fmt.Errorf("%s: %w", encryption, err)
	}
	hasEncrypted := false
	for row, err := range s.Rows() {
		if err != nil {
			return err
		}
		encrypted, err := keys.Check(row.Key, row.Value)
		if err != nil {
			return fmt.Errorf("%s is a snapshot of another cluster: %w than those in %s. A snapshot lacks its cluster's keys; "+
				"on a new machine, restore a file of `cairnctl backup` with `cairnctl restore`", s.Info.Path, err, encryption)
		}
		hasEncrypted = hasEncrypted || encrypted
	}
	if mustBeOwn && !hasEncrypted {
		return fmt.Errorf("%s is a snapshot of another cluster: it has no encrypted Secret. For an etcd's snapshot use `cairnctl store import`", s.Info.Path)
	}
	return nil
}

func printSnapshot(w io.Writer, i snapshot.Info) {
	fmt.Fprintf(w, "Snapshot  %s, whole\nTaken     %s\nRevision  %d\nKeys      %d\nSize      %.1f MiB\nSHA-256   %s\n",
		i.Path, i.Time.UTC().Format(time.RFC3339), i.Revision, i.Keys, float64(i.Size)/(1<<20), i.Hash)
}

// checkOwn returns an error if the node does not use its own store.
func checkOwn(path string) error {
	c, err := loadConfig(path)
	if err != nil {
		return err
	}
	if c.Cairn.Datastore.Kind() != config.Own {
		return fmt.Errorf("%s: cairn.datastore.endpoint is set: this node's state is in a datastore elsewhere", path)
	}
	return nil
}

func newFlags(name, text string, stderr io.Writer) *flag.FlagSet {
	flags := flag.NewFlagSet("cairn-store "+name, flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() {
		fmt.Fprint(stderr, text)
		flags.PrintDefaults()
	}
	return flags
}

func parseAll(flags *flag.FlagSet, args []string) error {
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("%s: unexpected argument %q", flags.Name(), flags.Arg(0))
	}
	return nil
}

// quiet returns a logger for warnings only. The commands themselves print what they do.
func quiet(stderr io.Writer) *slog.Logger {
	logrus.SetOutput(stderr) // kine's logger.
	logrus.SetLevel(logrus.WarnLevel)
	return slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}
