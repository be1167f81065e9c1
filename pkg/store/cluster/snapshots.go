package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/store/snapshot"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// keeperAgain is the pause after the directory of the snapshots could not be made, as on a full disk.
const keeperAgain = time.Minute

// snapshotsDir returns the directory of a node's snapshots.
func snapshotsDir(dir string) string { return filepath.Join(dir, "snapshots") }

// snapshots takes, lists and sends the snapshots on this member.
type snapshots struct {
	*shared
	mu   sync.Mutex
	open *snapshot.Keeper // nil until one is needed
}

// keeper returns the Keeper of the node's directory. If the directory cannot be made, the store serves all the same, and the next
// call tries again.
func (sn *snapshots) keeper() (*snapshot.Keeper, error) {
	sn.mu.Lock()
	defer sn.mu.Unlock()
	if sn.open != nil {
		return sn.open, nil
	}
	k, err := snapshot.NewKeeper(snapshot.KeeperOptions{
		Dir: snapshotsDir(sn.config.Dir), Interval: sn.config.SnapshotInterval, Keep: sn.config.SnapshotKeep, Logger: sn.log,
	})
	if err != nil {
		return nil, err
	}
	sn.open = k
	return k, nil
}

// keep takes snapshots on schedule until ctx ends, which is when this member stops leading. A snapshot that is being read back at
// that moment is finished first.
func (sn *snapshots) keep(ctx context.Context, s *service) {
	for {
		k, err := sn.keeper()
		if err == nil {
			k.Run(ctx, s.backend)
			return
		}
		sn.log.Warn("store: no snapshots are taken", "error", err, "again", keeperAgain)
		if retry.Pause(ctx, keeperAgain) != nil {
			return
		}
	}
}

// addTo adds the newest snapshot here to the status, and on the leader the error of the last attempt.
func (sn *snapshots) addTo(s *storeapi.Status, leads bool) {
	if all, err := sn.list(); err == nil && len(all) > 0 {
		s.Snapshot = &all[0]
	}
	s.SnapshotError = sn.lastError(leads)
}

// lastError returns why this member cannot keep snapshots, or on the leader why the last attempt failed.
func (sn *snapshots) lastError(leads bool) string {
	k, err := sn.keeper()
	switch {
	case err != nil:
		return err.Error()
	case leads:
		return k.Status().Error
	}
	return ""
}

func (sn *snapshots) list() ([]storeapi.Snapshot, error) {
	files, err := snapshot.List(snapshotsDir(sn.config.Dir))
	if err != nil {
		return nil, err
	}
	all := make([]storeapi.Snapshot, 0, len(files))
	for _, f := range files {
		all = append(all, storeapi.Snapshot{
			Name: filepath.Base(f.Path), Member: storeapi.ID(sn.member.ID()), Revision: f.Revision, Size: f.Size, Time: f.Time,
		})
	}
	return all, nil
}

// handleList lists the snapshots on this member, the newest first.
func (sn *snapshots) handleList(*http.Request) (any, error) {
	all, err := sn.list()
	if err != nil {
		return nil, fail(http.StatusInternalServerError, err)
	}
	return all, nil
}

// handleDownload sends a snapshot. It accepts only names that handleList returns, never a path.
func (sn *snapshots) handleDownload(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	files, err := snapshot.List(snapshotsDir(sn.config.Dir))
	if err != nil {
		writeProblem(w, http.StatusInternalServerError, err)
		return
	}
	i := slices.IndexFunc(files, func(f snapshot.File) bool { return filepath.Base(f.Path) == name })
	if i < 0 {
		writeProblem(w, http.StatusNotFound, fmt.Errorf("no snapshot %q on this member", name))
		return
	}
	f, err := os.Open(files[i].Path)
	if errors.Is(err, fs.ErrNotExist) {
		writeProblem(w, http.StatusNotFound, fmt.Errorf("snapshot %q was removed: newer ones took its place", name))
		return
	}
	if err != nil {
		writeProblem(w, http.StatusInternalServerError, err)
		return
	}
	defer f.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(files[i].Size, 10))
	_, _ = io.Copy(w, f) // The caller sees a short body.
}

// keepForUpgrade gives the snapshot at path the name under which GoBack finds it, in place of an earlier one. It also drops the
// report of an earlier rollback.
func (sn *snapshots) keepForUpgrade(path string) error {
	dir := sn.config.Dir
	fresh := filepath.Join(dir, upgradeSnapshot+".new")
	err := removeIfThere(fresh)
	if err == nil {
		err = os.Link(path, fresh)
	}
	if err == nil {
		err = os.Rename(fresh, filepath.Join(dir, upgradeSnapshot))
	}
	if err == nil {
		err = removeIfThere(filepath.Join(dir, lossFile))
	}
	if err != nil {
		return fmt.Errorf("keep the snapshot for a rollback: %w", err)
	}
	return atomicfile.SyncDir(dir)
}

func removeIfThere(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
