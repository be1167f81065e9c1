package send

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/layout"
)

// predecessor returns the name of the backup that this server's must not supersede, or "".
//
// A blank server that starts with a dead one's config file founds an empty cluster. The server cannot decrypt the backups at the target,
// and its clock may be wrong. So each cluster marks its target, and a server whose cluster has no mark there looks for backups of its name.
func (s Sender) predecessor(ctx context.Context, t target.Target, record schedule.Record) (string, error) {
	machine := s.machine()
	_, err := os.Stat(filepath.Join(s.Root, restore.ReplacedDir))
	restored := err == nil // the backup may be of a release that left no mark
	established := record.Last != nil && record.Last.Target == machine.Config.Target() && record.Last.Predecessor == ""
	if !machine.Server || s.NewCluster || restored || established {
		return "", nil
	}
	all, err := t.List(ctx)
	switch {
	case errors.Is(err, fs.ErrNotExist): // the first backup makes the folder
	case errors.Is(err, fs.ErrPermission): // the machine may only write, which deliver warns of
	case err != nil:
		return "", fmt.Errorf("look for earlier backups: %w", err)
	}
	found, ok := target.Predecessor(all, target.FixedName(s.Config), record.Installation)
	if !ok {
		return "", nil
	}
	cluster, err := s.clusterID()
	if err != nil {
		return "", err
	}
	if marked, err := t.Marked(ctx, cluster); marked || err != nil {
		return "", err
	}
	return found.Name, nil
}

// mark tells later servers of this cluster that the backups at t are their cluster's.
func (s Sender) mark(ctx context.Context, t target.Target) error {
	cluster, err := s.clusterID()
	if err != nil {
		return err
	}
	return t.Mark(ctx, cluster)
}

func (s Sender) clusterID() (string, error) {
	keys, err := backup.LoadClusterKeys(filepath.Join(s.Root, layout.StateDir))
	return keys.ID(), err
}
