// Package create gathers a backup of the machine that it runs on.
package create

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/volumetar"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// lockPath is locked during a backup, so that one does not resume the containers that another has paused.
const lockPath = layout.RunDir + "/backup-write.lock"

// Machine is a machine to back up.
type Machine struct {
	Root     string // of its files; "/" except in tests
	Store    storeapi.Ask
	Progress io.Writer
}

func (m Machine) path(name string) string { return filepath.Join(m.Root, name) }

// Write streams a backup of the machine to w.
func (m Machine) Write(ctx context.Context, w io.Writer, to backup.Keys) (backup.Summary, error) {
	lock := flock.New(m.path(lockPath))
	if locked, err := lock.TryLock(); err != nil {
		return backup.Summary{}, err
	} else if !locked {
		return backup.Summary{}, errors.New("another backup is being written; try again when it has ended")
	}
	defer lock.Close()
	source, err := m.source(ctx)
	if err != nil {
		return backup.Summary{}, err
	}
	source.Volumes = func(ctx context.Context, w *tar.Writer) error {
		capture := volumetar.Capture{Volumes: source.Header.Volumes, SpoolDir: m.path(layout.TempDir), Pause: volumetar.PauseContainers}
		paused, err := capture.Write(ctx, w)
		if err == nil {
			fmt.Fprintf(m.Progress, "The containers that use the volumes were paused for %v.\n", paused.Round(10*time.Millisecond))
		}
		return err
	}
	return backup.Write(ctx, w, to, source)
}

// source gathers what goes into a backup. On a server it has the store take a snapshot.
func (m Machine) source(ctx context.Context) (s backup.Source, err error) {
	member, err := membership.Load(m.path(membership.Path))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return s, errors.New("this machine belongs to no cluster yet, so there is nothing to back up; see `cairnctl status`")
	case err != nil:
		return s, err
	case member.Role == membership.Witness:
		return s, errors.New("a witness has neither the cluster's keys nor volumes; make the backup on a server")
	}
	running, err := release.Load(m.path(release.Path))
	if err != nil {
		return s, err
	}
	s.Header = backup.Header{
		Time: time.Now().UTC().Truncate(time.Second), Node: member.Node, Release: running.Version, Kubernetes: running.Kubernetes,
		Cluster: member.Role == membership.Server,
	}
	if s.Config, err = os.ReadFile(m.path(sources.Effective)); err != nil {
		return s, err
	}
	if err := m.addScope(&s.Header); err != nil {
		return s, err
	}
	s.Dir = m.path(layout.StateDir)
	if !s.Header.Cluster {
		return s, checkAgentBackup(s.Header)
	}
	if s.Membership, err = member.Encode(); err != nil {
		return s, err
	}
	if s.Keys, err = backup.LoadClusterKeys(s.Dir); err != nil {
		return s, err
	}
	if kind := member.Settings.Datastore; kind != "" && kind != membership.OwnStore {
		s.Header.Warnings = append(s.Header.Warnings, fmt.Sprintf("the cluster's objects are in an external datastore (%v), which needs its own backup", kind))
		return s, nil
	}
	err = m.addSnapshot(ctx, &s)
	return s, err
}

// addSnapshot has the store take a snapshot, which s reads when it is written.
func (m Machine) addSnapshot(ctx context.Context, s *backup.Source) error {
	return m.Store(ctx, func(ctx context.Context, c *storeapi.Client) error {
		st, err := c.Status(ctx)
		if err != nil {
			return err
		}
		taken, err := c.Take(ctx)
		if err != nil {
			return fmt.Errorf("take a snapshot of the store: %w", err)
		}
		s.Header.StoreBytes = taken.Size
		for _, member := range st.Members {
			s.Header.Members = append(s.Header.Members, backup.Member{Name: member.Name, Witness: member.Witness, Hosts: hostsOf(member.Addresses)})
		}
		s.Store = func(ctx context.Context, w io.Writer) error {
			return m.Store(ctx, func(ctx context.Context, c *storeapi.Client) error { return c.Download(ctx, taken, w) })
		}
		return nil
	})
}

func hostsOf(addresses []string) (hosts []string) {
	for _, address := range addresses {
		if host, _, err := net.SplitHostPort(address); err == nil {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// ImageDirs returns the directories to which the owner has copied container images. No backup has them.
func (m Machine) ImageDirs() (paths []string) {
	for _, dir := range []string{m.path(partition.DataImages), filepath.Join(sources.SeedRoot(m.Root), partition.SeedImages)} {
		if files, _ := os.ReadDir(dir); len(files) > 0 { // most machines have neither directory
			paths = append(paths, dir)
		}
	}
	return paths
}
