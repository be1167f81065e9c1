//go:build linux

// Package volumetar copies the files of volumes into a backup while their pods run, and back out of it.
//
// The copy is what a power cut would have left: all files of all volumes as of one moment. The data partition has no snapshots, so
// Capture makes two passes, as a live migration does:
//
//  1. While the pods run, it streams the files that are not being written, and remembers each file's inode, size and ctime.
//  2. It pauses the containers that mount the volumes, copies what has changed since into a local file, and resumes them.
//
// Then it streams that file. So the pause depends on what the pods wrote meanwhile, and not on the uplink. In the archive a later
// entry replaces an earlier one of the same name, and an entry with the PAX record removedRecord removes it.
//
// It keeps directories, regular files, symbolic and hard links, owners, modes, times and extended attributes. Sockets, FIFOs and
// devices hold no data and are left out.
package volumetar

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/limit"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

const (
	// removedRecord marks an entry whose file was gone at the moment of the backup.
	removedRecord = "CAIRN.removed"
	xattrPrefix   = "SCHILY.xattr." // as GNU tar writes them

	// pauseLimit ends a backup that would keep the application paused for longer.
	pauseLimit = 5 * time.Minute
	// pauses is how often Capture tries to find the volumes still. A container may start while the others are paused.
	pauses = 3

	// optOut is the remedy for a volume that cannot be copied.
	optOut = "to leave a claim out, annotate it with " + volumes.BackupAnnotation + "=false"
)

// errChanged says that a volume was written while its containers were paused.
var errChanged = errors.New("its files change although its containers are paused; stop the program on the machine that writes them")

// Capture copies volumes.
type Capture struct {
	Volumes []backup.Volume
	// SpoolDir takes the files that changed during the first pass. It must be on a disk.
	SpoolDir string
	// Pause stops all that writes to the volumes, until resume is called.
	Pause func(ctx context.Context, volumes []backup.Volume) (resume func() error, err error)
}

// Write writes the volumes' entries to w. It returns how long the containers were paused.
func (c Capture) Write(ctx context.Context, w *tar.Writer) (paused time.Duration, err error) {
	var trees []*tree
	for _, v := range c.Volumes {
		t, err := openTree(v)
		if err != nil {
			return 0, err
		}
		defer t.close()
		trees = append(trees, t)
	}
	for _, t := range trees {
		if err := t.copyChanges(ctx, w, skipBusy); err != nil {
			return 0, err
		}
	}
	for try := 1; ; try++ {
		took, err := c.catchUp(ctx, w, trees)
		paused += took
		if !errors.Is(err, errChanged) || try == pauses {
			return paused, err
		}
	}
}

// catchUp is the second pass. Also with errChanged it has written all changes that it saw, so it can be called again.
func (c Capture) catchUp(ctx context.Context, w *tar.Writer, trees []*tree) (paused time.Duration, err error) {
	spool, err := os.CreateTemp(c.SpoolDir, "cairn-backup-")
	if err != nil {
		return 0, err
	}
	defer spool.Close()
	if err := os.Remove(spool.Name()); err != nil { // so that nothing stays, however the process ends
		return 0, err
	}
	resume, err := c.Pause(ctx, c.Volumes)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	err = spoolChanges(ctx, limit.Room(spool), trees)
	if err != nil && !errors.Is(err, errChanged) {
		err = fmt.Errorf("%w; %s", err, optOut)
		return time.Since(start), errors.Join(err, spool.Truncate(0), resume()) // the pods need the room if the disk is full
	}
	paused = time.Since(start)
	if err := resume(); err != nil {
		return paused, err
	}
	if err := replay(w, spool); err != nil {
		return paused, err
	}
	return paused, err
}

// spoolChanges writes the changes of all trees to spool, and checks that nothing has changed meanwhile.
func spoolChanges(ctx context.Context, spool io.Writer, trees []*tree) error {
	ctx, cancel := context.WithTimeoutCause(ctx, pauseLimit,
		fmt.Errorf("copying the files that are being written takes more than %v, and its pods are paused meanwhile", pauseLimit))
	defer cancel()
	compressed, err := zstd.NewWriter(spool, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	if err != nil {
		return err
	}
	w := tar.NewWriter(compressed)
	for _, t := range trees {
		if err := t.copyChanges(ctx, w, takeBusy); err != nil {
			return err
		}
	}
	if err := errors.Join(w.Close(), compressed.Close()); err != nil {
		return err
	}
	for _, t := range trees {
		if err := t.checkUnchanged(ctx); err != nil {
			return err
		}
	}
	return nil
}

// replay copies the entries in spool to w.
func replay(w *tar.Writer, spool io.ReadSeeker) error {
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return err
	}
	stream, err := zstd.NewReader(spool, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer stream.Close()
	for r := tar.NewReader(stream); ; {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		h.Format = tar.FormatPAX
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.Copy(w, r); err != nil {
			return err
		}
	}
}
