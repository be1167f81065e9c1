// Package offline replaces a member's data while its store is stopped: it restores or imports a snapshot, recovers from a lost quorum, and
// has a member join anew. It refuses what would leave two stores that each take writes.
package offline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// Member is this machine's member of the store.
type Member struct {
	Dir string // its data directory
	// Encryption is the file with the keys that must decrypt a snapshot's Secrets.
	Encryption string
	Tool       Tool
	// Status returns the zero Status if the store does not answer. An error ends the command.
	Status func(context.Context) (storeapi.Status, error)
	// WhileStopped stops the store and its clients, calls f, and starts again what ran. With startStore it starts the store in any case.
	WhileStopped func(ctx context.Context, startStore bool, f func() error) error
	// Confirm returns nil if the operator agrees to what Out has said.
	Confirm func() error
	Out     io.Writer
}

// Restore makes this member the only one of a new store with the data of a snapshot of this cluster.
func (m Member) Restore(ctx context.Context, file string) error { return m.restore(ctx, file, true) }

// Import is like Restore, but also takes a snapshot without encrypted Secrets, as an etcd's may be.
func (m Member) Import(ctx context.Context, file string) error { return m.restore(ctx, file, false) }

func (m Member) restore(ctx context.Context, file string, mustBeOwn bool) error {
	path, err := filepath.Abs(file)
	if err != nil {
		return err
	}
	// Before anything stops, in case the file is damaged or of another cluster.
	if err := m.Tool.verifyFor(ctx, path, m.Encryption, mustBeOwn); err != nil {
		return err
	}
	s, err := m.check(ctx, checkRestore)
	if err != nil {
		return err
	}
	fmt.Fprint(m.Out, "\nKubernetes' state becomes that of this snapshot.")
	if s.Revision != 0 {
		fmt.Fprintf(m.Out, " The store is at revision %d now.", s.Revision)
	}
	fmt.Fprintln(m.Out, " All later changes are lost.")
	if err := m.Confirm(); err != nil {
		return err
	}
	return m.WhileStopped(ctx, false, func() error { return m.Tool.Restore(ctx, m.Dir, path, 0) })
}

// Recovery are the options of Recover.
type Recovery struct {
	DryRun bool
	// Confirmed keeps the Tool from asking. It asks, and not Confirm, because only it can say what the stopped member has.
	Confirmed bool
}

// Recover makes this member the only one of a new store with its own data.
func (m Member) Recover(ctx context.Context, r Recovery) error {
	if _, err := m.check(ctx, func(s storeapi.Status) error { return checkRecover(s, r.DryRun) }); err != nil {
		return err
	}
	return m.WhileStopped(ctx, false, func() error { return m.Tool.recover(ctx, m.Dir, r) })
}

// Rejoin sets this member's data aside. A store without them joins the members that it knows.
func (m Member) Rejoin(ctx context.Context) error {
	if _, err := m.check(ctx, checkRejoin); err != nil {
		return err
	}
	fmt.Fprintln(m.Out, "This member's copy of the store is set aside, and replaced by that of the other servers.")
	if err := m.Confirm(); err != nil {
		return err
	}
	return m.WhileStopped(ctx, true, func() error { return setAside(m.Dir, time.Now()) })
}

func (m Member) check(ctx context.Context, check func(storeapi.Status) error) (storeapi.Status, error) {
	s, err := m.Status(ctx)
	if err != nil {
		return s, err
	}
	return s, check(s)
}

func setAside(dir string, now time.Time) error {
	aside := filepath.Join(dir, storeapi.DamagedDir)
	if err := os.MkdirAll(aside, 0o700); err != nil {
		return err
	}
	err := os.Rename(filepath.Join(dir, storeapi.MemberDir), filepath.Join(aside, storeapi.MemberDir+"-"+now.UTC().Format("20060102T150405Z")))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(atomicfile.SyncDir(aside), atomicfile.SyncDir(dir))
}
