// Package stage prepares a restore while the machine goes on running: it decides what to take from a backup, unpacks that beside
// the machine's files, and checks it. The next boot puts it in place (package restore).
package stage

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/volumetar"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/config"
)

// Paths below layout.StateDir.
const (
	storeDir       = "store"
	nodeDir        = "node"
	membershipFile = "node/membership.json"
	configFile     = "config/restored.yaml" // sources.Restored
)

// Stager stages one backup.
type Stager struct {
	Root   string // "/" except in tests
	Choice Choice
	// Config is the config file to restore, if Choice.Config is true; see Config.
	Config []byte
	// Role is the content of config.PromotedFile, if Choice.Promote is true.
	Role []byte
	// MakeStore makes the directory of a new store's only member from a snapshot.
	MakeStore func(ctx context.Context, dir, snapshot string) error
	FromSeed  bool // see restore.Plan
	// Review, unless it is nil, is called once when the snapshot is unpacked, before the volumes. Its error ends Run.
	Review func() error
}

// Run unpacks and checks b, and saves the plan for the next boot. It replaces a restore that was staged before. After an error
// nothing is staged, and the machine's own files are untouched.
func (s Stager) Run(ctx context.Context, b *backup.Reader) (_ restore.Plan, err error) {
	earlier, err := restore.Load(s.Root)
	if err == nil {
		err = earlier.Remove(s.Root)
	}
	if err == nil {
		err = s.checkRoom(b.Header)
	}
	if err != nil {
		return restore.Plan{}, err
	}
	plan := restore.Plan{Time: time.Now(), Paths: s.Choice.paths(), FromSeed: s.FromSeed}
	for _, v := range s.Choice.Volumes {
		plan.Volumes = append(plan.Volumes, v.Path)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, plan.Remove(s.Root))
		}
	}()
	if err := plan.Save(s.Root); err != nil { // so that a boot finds what a power cut leaves
		return plan, err
	}
	if err := s.unpack(ctx, b); err != nil {
		return plan, err
	}
	if s.Choice.Cluster {
		if err := s.addCluster(ctx, b); err != nil {
			return plan, err
		}
	}
	if err := s.flush(); err != nil {
		return plan, err
	}
	plan.Ready = true
	return plan, plan.Save(s.Root)
}

func (s Stager) staged(path string) string { return filepath.Join(s.Root, restore.Dir, path) }

func (s Stager) unpack(ctx context.Context, b *backup.Reader) (err error) {
	extractors := map[string]*volumetar.Extractor{}
	defer func() {
		for _, e := range extractors {
			err = errors.Join(err, e.Close())
		}
	}()
	for _, v := range s.Choice.Volumes {
		e, err := volumetar.NewExtractor(v, restore.StagedVolume(filepath.Join(s.Root, v.Path)))
		if err != nil {
			return err
		}
		extractors[v.Name] = e
	}
	review := func() error { return nil }
	if s.Review != nil {
		review = sync.OnceValue(s.Review)
	}
	_, err = b.Unpack(ctx, s.staged(""), func(v backup.Volume, name string, h *tar.Header, content io.Reader) error {
		if err := review(); err != nil {
			return err
		}
		if e := extractors[v.Name]; e != nil {
			return e.Add(name, h, content)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return review()
}

// addCluster completes the staged files of a server.
func (s Stager) addCluster(ctx context.Context, b *backup.Reader) error {
	if !s.Choice.Manifests {
		if err := os.RemoveAll(s.staged(backup.ManifestsDir)); err != nil {
			return err
		}
	}
	for _, dir := range []string{storeDir, backup.ManifestsDir, backup.StaticDir} { // also if they are empty
		if err := os.MkdirAll(s.staged(dir), 0o700); err != nil {
			return err
		}
	}
	for name, data := range b.Keys {
		if err := s.write(name, data); err != nil {
			return err
		}
	}
	if s.Choice.Config {
		if err := s.write(configFile, s.Config); err != nil {
			return err
		}
	}
	if m := s.Choice.Membership; m != nil {
		if err := m.Save(s.staged(membershipFile)); err != nil {
			return err
		}
	}
	if s.Choice.Promote {
		if err := errors.Join(s.write(config.PromotedFile, s.Role), s.keepNodeFiles()); err != nil {
			return err
		}
	}
	if s.Choice.Join != "" || b.Header.StoreBytes == 0 {
		return nil
	}
	return s.MakeStore(ctx, s.staged(storeDir), s.staged(backup.StoreEntry))
}

func (s Stager) write(name string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(s.staged(name)), 0o700); err != nil {
		return err
	}
	return os.WriteFile(s.staged(name), data, 0o600)
}

// flush writes all staged files to their disks.
func (s Stager) flush() error {
	dirs := []string{restore.Dir}
	for _, v := range s.Choice.Volumes {
		dirs = append(dirs, filepath.Dir(v.Path))
	}
	for _, dir := range slices.Compact(dirs) {
		f, err := os.Open(filepath.Join(s.Root, dir))
		if err != nil {
			return err
		}
		if err := errors.Join(unix.Syncfs(int(f.Fd())), f.Close()); err != nil {
			return fmt.Errorf("flush %s: %w", dir, err)
		}
	}
	return nil
}
