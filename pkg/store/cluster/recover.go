package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/store"
	"github.com/cairn-os/cairn/pkg/store/damage"
	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/snapshot"
	"github.com/cairn-os/cairn/pkg/store/space"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	// recoveringDir is where a recovery works. Everything in it can be made again.
	recoveringDir = "recovering"
	// recoverCopies is how many times the size of the member must be free: for the copy, its snapshot and the new member.
	recoverCopies = 3
	// leadLimit is how long a lone member may take to lead and to open its database. It applies its log meanwhile.
	leadLimit = time.Minute
	leadRest  = 100 * time.Millisecond
)

// ErrNoCopy says that a member has no data to recover a cluster from.
var ErrNoCopy = errors.New("this member has no copy of the data: it was a spare, or never joined; recover on another")

// RecoveryPlan says what a recovery would do.
type RecoveryPlan struct {
	Member storeapi.ID
	// Term and Index are those of the last entry in its log. Recover on the member with the highest term, and then the highest
	// index: it has seen most.
	Term, Index uint64
	// Snapshot describes the member's data after all entries of its log are applied.
	Snapshot snapshot.Info
	// Others are the other members, as far as they are known.
	Others []peer.Entry
	// Findings is what a power cut left in the member's directory, and what the recovery repairs in its copy.
	Findings []string
}

// Recovery is a prepared recovery. It has read the member's data and changed nothing. End it with Apply or Discard.
type Recovery struct {
	Plan RecoveryPlan

	dir    string
	log    *slog.Logger
	unlock func()
}

// PrepareRecovery reads the data of the member in dir and says what a recovery would bring back. The member must not run.
//
// It works on a copy, in dir/recovering, because dqlite's own recovery may delete files that it considers damaged, and begins in a
// raft term that the log has long passed. The copy gets a configuration with itself alone, applies its log, and is read into a
// snapshot. It never serves. Apply then restores that snapshot. So a recovered store has a new ID, and its revisions never go
// back: the lost members may have acknowledged changes that this one never saw.
//
// A power cut leaves the member as it was, and dir/recovering, which the next call removes. For a power cut during Apply, see
// [Restore].
func PrepareRecovery(ctx context.Context, dir string, log *slog.Logger) (_ *Recovery, err error) {
	r := &Recovery{dir: dir, log: log}
	report, err := damage.InspectLastCopy(memberDir(dir))
	switch {
	case err != nil:
		return nil, err
	case report.Empty:
		return nil, fmt.Errorf("%s: %w", memberDir(dir), ErrNoCopy)
	case report.Damaged():
		return nil, r.refuse(report)
	}
	if r.unlock, err = member.Lock(memberDir(dir)); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Discard())
		}
	}()
	if err := os.RemoveAll(r.work()); err != nil {
		return nil, err
	}
	identity, err := member.ReadIdentity(memberDir(dir))
	if err != nil {
		return nil, err
	}
	r.Plan = RecoveryPlan{
		Member: storeapi.ID(identity.ID), Term: report.LastTerm, Index: report.LastIndex, Others: otherMembers(dir, identity.ID),
	}
	for _, f := range report.Findings {
		r.Plan.Findings = append(r.Plan.Findings, f.String())
	}
	if r.Plan.Snapshot, err = r.read(ctx); err != nil {
		return nil, fmt.Errorf("recover %s: %w", dir, err)
	}
	return r, nil
}

func (r *Recovery) work() string { return filepath.Join(r.dir, recoveringDir) }

// refuse returns the error for damaged data.
func (r *Recovery) refuse(report damage.Report) error {
	way := "recover on another member, or restore a snapshot: there is none here"
	if newest, _ := snapshot.Newest(snapshotsDir(r.dir)); newest != nil {
		way = fmt.Sprintf("recover on another member, or restore the newest good snapshot here: %s (revision %d, %s)",
			newest.Path, newest.Revision, newest.Time.Format(time.RFC3339))
	}
	return fmt.Errorf("%w. Nothing was changed: %s", report.Err(), way)
}

// read makes a snapshot of a copy of the member's data.
func (r *Recovery) read(ctx context.Context) (info snapshot.Info, err error) {
	at := filepath.Join(r.work(), "member")
	if err := os.MkdirAll(at, 0o700); err != nil {
		return info, err
	}
	if err := copyMember(ctx, memberDir(r.dir), at); err != nil {
		return info, err
	}
	report, err := damage.InspectLastCopy(at)
	if err == nil {
		err = damage.Repair(report)
	}
	if err != nil {
		return info, err
	}
	if _, err := member.Renumber(at); err != nil {
		return info, err
	}
	m, err := member.Start(member.Options{Dir: at, Logger: r.log})
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	b, err := r.open(ctx, m)
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	// A Keeper names the snapshot. copyMember has checked the space.
	k, err := snapshot.NewKeeper(snapshot.KeeperOptions{Dir: filepath.Join(r.work(), "snapshots"), MinFree: 1, Logger: r.log})
	if err != nil {
		return info, err
	}
	return k.Take(ctx, b)
}

// open opens the database of the copy, once the copy leads itself.
func (r *Recovery) open(ctx context.Context, m *member.Member) (*store.Backend, error) {
	ctx, cancel := context.WithTimeout(ctx, leadLimit)
	defer cancel()
	for {
		connector, err := m.Connector()
		if err != nil {
			return nil, err
		}
		b, err := store.Open(ctx, store.Options{Connector: connector, Logger: r.log})
		if err == nil {
			return b, nil
		}
		if retry.Pause(ctx, leadRest) != nil {
			return nil, err
		}
	}
}

// Apply makes the member in the directory the only one of a new cluster.
func (r *Recovery) Apply(ctx context.Context) (RestoreResult, error) {
	r.unlock()
	r.unlock = nil
	// The snapshot moves to the others: it is needed until the store serves, and useful afterwards.
	kept := filepath.Join(snapshotsDir(r.dir), filepath.Base(r.Plan.Snapshot.Path))
	if err := os.MkdirAll(filepath.Dir(kept), 0o700); err != nil {
		return RestoreResult{}, err
	}
	if err := os.Rename(r.Plan.Snapshot.Path, kept); err != nil {
		return RestoreResult{}, err
	}
	if err := errors.Join(atomicfile.SyncDir(filepath.Dir(kept)), atomicfile.SyncDir(r.dir)); err != nil {
		return RestoreResult{}, err
	}
	done, err := Restore(ctx, r.dir, kept, r.log)
	return done, errors.Join(err, r.Discard())
}

// Discard removes the copy and changes nothing else.
func (r *Recovery) Discard() error {
	err := os.RemoveAll(r.work())
	if r.unlock != nil {
		r.unlock()
		r.unlock = nil
	}
	return err
}

// copyMember copies a member's files, if there is enough space for the recovery.
func copyMember(ctx context.Context, from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	var size int64
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			size += info.Size()
		}
	}
	disk, err := space.Look(to)
	if err != nil {
		return err
	}
	if disk.Free < recoverCopies*size {
		return fmt.Errorf("not enough free space: the recovery works on a copy and needs %d MiB in %s, which has %d", recoverCopies*size>>20, to, disk.Free>>20)
	}
	for _, e := range entries {
		if !e.Type().IsRegular() || e.Name() == member.LockFile {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := copyFile(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(from, to string) (err error) {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
