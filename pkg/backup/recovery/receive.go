//go:build linux

package recovery

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/gofrs/flock"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/limit"
	"github.com/cairn-os/cairn/pkg/backup/volumetar"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

// Receiver unpacks recovered volumes on the machine that is to run their pods.
type Receiver struct {
	List volumes.List // of this machine
	Lock string       // volumes.StagingLock, except in tests
}

var validID = regexp.MustCompile(`^[0-9a-f]{8}$`)

// Receive unpacks an excerpt of a backup for the recovery with that ID, where no pod sees it. After an error nothing is left of it.
// Without an ID it only checks that the volumes which the excerpt lists could be unpacked.
func (r Receiver) Receive(ctx context.Context, excerpt io.Reader, id string) error {
	if id != "" && !validID.MatchString(id) {
		return fmt.Errorf("%q is not the ID of a recovery", id)
	}
	b, err := backup.Open(excerpt, backup.PassphraseIdentity(func() (string, error) { return "", errors.New("an excerpt is not encrypted") }))
	if err != nil {
		return err
	}
	lock := flock.New(r.Lock)
	if locked, err := lock.TryLock(); err != nil {
		return err
	} else if !locked {
		return fmt.Errorf("another recovery is unpacking on %s; try again when it has ended", r.List.Node)
	}
	defer lock.Close()
	for _, v := range b.Header.Volumes {
		if err := r.checkPlace(v); err != nil {
			return err
		}
		if err := r.removeStaged(v); err != nil {
			return err
		}
	}
	if err := r.checkRoom(b.Header.Volumes); err != nil || id == "" {
		return err
	}
	if err := unpack(ctx, b, id); err != nil {
		for _, v := range b.Header.Volumes {
			err = errors.Join(err, r.removeStaged(v))
		}
		return err
	}
	return os.Chtimes(r.Lock, time.Now(), time.Now())
}

// checkPlace returns an error unless v may get a new directory here. One that exists is never replaced: it may be newer than any backup.
func (r Receiver) checkPlace(v backup.Volume) error {
	node := r.List.Node
	switch _, err := os.Lstat(v.Path); {
	case node == "":
		return errors.New("the machine has no list of volumes; local-storage must be on")
	case !r.List.IsHome(filepath.Dir(v.Path)):
		return fmt.Errorf("%s does not keep volumes in %q, where %s was; mount a disk there, or choose another node with --to", node, filepath.Dir(v.Path), v)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case r.List.IsOn(v.String(), node):
		return fmt.Errorf("%s is not lost: %s runs, and has its directory", v, node)
	}
	return fmt.Errorf("%s has a directory of %s already, which may be newer than any backup. To use it, run `cairnctl volumes move %[2]s %[1]s`. "+
		"To delete it, run `cairnctl volumes remove %[3]s` on %[1]s", node, v, v.Name)
}

// removeStaged removes what any recovery has unpacked of v.
func (r Receiver) removeStaged(v backup.Volume) (err error) {
	prefix := filepath.Base(volumes.StagedPath(v.Name, v.Path, ""))
	for _, path := range r.List.Staged() {
		if strings.HasPrefix(filepath.Base(path), prefix) {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return err
}

// checkRoom refuses volumes that would leave a disk so full that the kubelet evicts pods.
func (r Receiver) checkRoom(all []backup.Volume) error {
	needed := map[string]int64{}
	for _, v := range all {
		dir := filepath.Dir(v.Path)
		needed[dir] += v.UsedBytes
		disk, err := volumes.FileSystemOf(dir)
		if err != nil {
			return fmt.Errorf("statfs %s: %w", dir, err)
		}
		if usable := max(disk.Free.Bytes-disk.Size.Bytes*limit.SparePercent/100, 0); needed[dir] > usable {
			return fmt.Errorf("the recovery needs %d MiB in %s, and %s can spare %d MiB; make room there, or choose another node with --to",
				(needed[dir]-1)>>20+1, dir, r.List.Node, usable>>20)
		}
	}
	return nil
}

func unpack(ctx context.Context, b *backup.Reader, id string) (err error) {
	type destination struct {
		*volumetar.Extractor
		disk *os.File
		room io.Writer // the sizes in the backup's description may be wrong
	}
	all := map[string]destination{}
	defer func() {
		for _, d := range all {
			err = errors.Join(err, d.Close(), unix.Syncfs(int(d.disk.Fd())), d.disk.Close())
		}
	}()
	for _, v := range b.Header.Volumes {
		disk, err := os.Open(filepath.Dir(v.Path))
		if err != nil {
			return err
		}
		e, err := volumetar.NewExtractor(v, volumes.StagedPath(v.Name, v.Path, id))
		if err != nil {
			return errors.Join(err, disk.Close())
		}
		all[v.Name] = destination{e, disk, limit.RoomOn(disk, io.Discard)}
	}
	block := make([]byte, 4096) // that an entry takes at least
	return b.UnpackVolumes(ctx, func(v backup.Volume, name string, h *tar.Header, content io.Reader) error {
		d := all[v.Name]
		if _, err := d.room.Write(block); err != nil {
			return err
		}
		return d.Add(name, h, io.TeeReader(content, d.room))
	})
}
