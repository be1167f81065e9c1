//go:build linux

package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

// Source has backups. Each target.Target is one.
type Source interface {
	List(ctx context.Context) ([]target.File, error)
	Get(ctx context.Context, name string, w io.Writer) error
}

// SourceAt returns the backups in a directory, or the one in a file. A backup is read twice, so it cannot come from a pipe.
func SourceAt(path string) (Source, error) {
	switch info, err := os.Stat(path); {
	case err != nil:
		return nil, err
	case info.IsDir():
		return target.Folder(path), nil
	case info.Mode().IsRegular():
		return oneFile{target.Folder(filepath.Dir(path)), target.File{Name: info.Name(), Bytes: info.Size()}}, nil
	}
	return nil, fmt.Errorf("%s is neither a file nor a directory", path)
}

// oneFile is the backup that the owner has named. It has no Node.
type oneFile struct {
	Source
	file target.File
}

func (f oneFile) List(context.Context) ([]target.File, error) { return []target.File{f.file}, nil }

// Library finds the backup for a Loss. It reads the beginning of each backup at most once for that.
type Library struct {
	Source     Source // nil if there is none
	Identities backup.Identities
	// Keys are this server's. A backup that has them was made by a server of this cluster.
	Keys backup.ClusterKeys
	// Meter is told of all bytes that are read for unpacking. Notes gets a line for each backup that is damaged.
	Meter, Notes io.Writer

	listed bool
	all    []*candidate // the newest first
}

// candidate is a backup in a Library.
type candidate struct {
	target.File
	read     bool
	header   backup.Header
	ofServer bool  // of this cluster
	err      error // why it does not open
}

// errSource marks what is no fault of a backup's content, and may be gone at the next try.
var errSource = errors.New("read the backups")

func isDamage(err error) bool {
	return !errors.Is(err, errSource) && (errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrNotBackup))
}

// choose returns the newest backup that has all volumes of l which belong into backups, or else the newest that has the most. It returns
// nil if none has any.
//
// The backups of l's node come first: another machine may have backed up an old copy. A backup of that node which does not open for another
// reason than damage is an error, because an older one must not be taken by mistake. onlyOwn leaves the backups of other machines out.
func (lib *Library) choose(ctx context.Context, l volumes.Loss, onlyOwn bool) (best *candidate, err error) {
	wanted := backedUp(l)
	if len(wanted) == 0 {
		return nil, nil
	}
	if err := lib.list(ctx); err != nil {
		return nil, err
	}
	if l.Volumes[0].NodeGone {
		if l.OnServer, err = lib.wasServer(ctx, l.Node()); err != nil {
			return nil, err
		}
	}
	fewest := len(wanted)
	for _, own := range []bool{true, false} {
		if !own && onlyOwn {
			break
		}
		for _, c := range lib.all {
			if isOwn := c.Node == l.Node() || c.Node == ""; isOwn != own {
				continue
			}
			err := lib.describe(ctx, c)
			if mayBeTheRightOne := own || errors.Is(err, errSource); err != nil && !isDamage(err) && mayBeTheRightOne {
				return nil, fmt.Errorf("%s: %w", c.Name, err)
			}
			if missing := len(c.lacks(wanted)); c.err == nil && c.countsFor(l) && missing < fewest {
				best, fewest = c, missing
			}
			if fewest == 0 {
				return best, nil
			}
		}
	}
	return best, nil
}

// wasServer reports whether any backup in the name of a node has the keys of this cluster. Nothing else tells the role of a deleted Node.
func (lib *Library) wasServer(ctx context.Context, node string) (bool, error) {
	for _, c := range lib.all {
		if c.Node != node {
			continue
		}
		if err := lib.describe(ctx, c); errors.Is(err, errSource) {
			return false, fmt.Errorf("%s: %w", c.Name, err)
		}
		if c.ofServer {
			return true, nil
		}
	}
	return false, nil
}

// backedUp returns the volumes of l that have not opted out of backups.
func backedUp(l volumes.Loss) []volumes.Volume {
	return slices.DeleteFunc(slices.Clone(l.Volumes), func(v volumes.Volume) bool { return !v.Backup })
}

// countsFor reports whether c may give l its files. Whoever has stolen an agent may write to the target, and can encrypt to the public keys.
// But only servers have the keys of the cluster.
func (c *candidate) countsFor(l volumes.Loss) bool {
	namedByOwner := c.Node == ""
	ofSameAgent := !l.OnServer && c.Node == l.Node() && c.header.Node == l.Node()
	return namedByOwner || c.ofServer || ofSameAgent
}

// lacks returns the claims of those volumes that c does not have. c may be nil.
func (c *candidate) lacks(all []volumes.Volume) (claims []string) {
	for _, v := range all {
		if c == nil || !c.header.Has(v.Name) {
			claims = append(claims, v.ClaimName())
		}
	}
	return claims
}

func (lib *Library) list(ctx context.Context) error {
	if lib.listed || lib.Source == nil {
		return nil
	}
	files, err := lib.Source.List(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w; is their drive mounted on this machine?", errSource, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errSource, err)
	}
	for _, f := range target.NewestFirst(files) {
		lib.all = append(lib.all, &candidate{File: f})
	}
	lib.listed = true
	return nil
}

// describe reads the description of c, unless that was done before, and returns c.err.
func (lib *Library) describe(ctx context.Context, c *candidate) error {
	if !c.read {
		c.read = true
		lib.reject(c, lib.open(ctx, c, io.Discard, func(b *backup.Reader) error {
			c.header, c.ofServer = b.Header, b.Header.Cluster && lib.Keys.SameCluster(b.Keys)
			return nil
		}))
	}
	return c.err
}

// reject takes c out of the choice, unless err is nil.
func (lib *Library) reject(c *candidate, err error) {
	if c.err = err; isDamage(err) {
		fmt.Fprintf(lib.Notes, "warning: skipping %s: %v\n", c.Name, err)
	}
}

// open passes c to use while it downloads it. Nothing is written to the disk.
func (lib *Library) open(ctx context.Context, c *candidate, meter io.Writer, use func(*backup.Reader) error) error {
	err := pipe(ctx, func(ctx context.Context, w io.Writer) error {
		if err := lib.Source.Get(ctx, c.Name, io.MultiWriter(w, meter)); err != nil {
			return fmt.Errorf("%w: %w", errSource, err)
		}
		return nil
	}, func(r io.Reader) error {
		b, err := backup.Open(r, lib.Identities)
		if err != nil {
			return err
		}
		return use(b)
	})
	if err != nil && ctx.Err() != nil { // it would look like a backup that is cut short
		return fmt.Errorf("%w: %w", errSource, ctx.Err())
	}
	return err
}

// pipe lets read read what write writes. It returns the error of the one that failed first. read need not read all.
func pipe(ctx context.Context, write func(context.Context, io.Writer) error, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { r.Close() })()
	failed := make(chan error, 1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		err := write(ctx, w)
		if err != nil && ctx.Err() == nil && !errors.Is(err, io.ErrClosedPipe) {
			failed <- err
		}
		w.CloseWithError(err)
	}()
	err := read(r)
	cancel()
	<-done
	select {
	case err = <-failed:
	default:
	}
	return err
}
