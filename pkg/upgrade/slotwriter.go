package upgrade

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/cairn-os/cairn/pkg/upgrade/chunk"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// slotWriter makes the inactive slot what a release says, and counts what that takes.
type slotWriter struct {
	directory  Directory
	neighbours Neighbours
	boot, root *image
	guard      *guard
	codec      *chunk.Codec
	head       []byte // of the boot partition: it is written when all else was read back
	transfer   history.Transfer
	progress   func(Progress)
	log        *slog.Logger

	step history.Step // that is done now
	// Bytes of images that are to be brought, and that were.
	todo, brought int64
}

func (w *slotWriter) close() error {
	var errs []error
	for _, im := range []*image{w.boot, w.root} {
		if im != nil {
			errs = append(errs, im.dev.Close(), im.old.Close())
		}
	}
	if w.codec != nil {
		errs = append(errs, w.codec.Close())
	}
	return errors.Join(errs...)
}

// write brings every chunk that is not in place, and the root's verity tree. The boot partition comes last, without its head.
func (w *slotWriter) write(ctx context.Context) (err error) {
	if w.codec, err = chunk.NewCodec(); err != nil {
		return err
	}
	if err := w.bring(ctx, w.root); err != nil {
		return err
	}
	if w.guard.done { // the head is gone since the boot partition was surveyed
		if err := w.boot.survey(ctx, func(int64) {}); err != nil {
			return err
		}
	}
	w.head = make([]byte, headSize)
	if _, err := w.boot.dev.ReadAt(w.head, 0); err != nil {
		return fmt.Errorf("read boot: %w", err)
	}
	return w.bring(ctx, w.boot)
}

// verify reads all of the slot back. An image that differs is written once more. The head of the boot partition comes last:
// with it the slot can boot.
func (w *slotWriter) verify(ctx context.Context) error {
	for _, im := range []*image{w.root, w.boot} {
		err := w.readBack(ctx, im)
		if errors.Is(err, ErrMedium) {
			if err = w.surveyMedium(ctx, im, err); err == nil {
				err = w.bring(ctx, im)
			}
			if err == nil {
				err = w.readBack(ctx, im)
			}
		}
		if err != nil {
			return err
		}
	}
	if err := writeHead(w.boot.dev, w.head, &w.transfer.Written); err != nil {
		return fmt.Errorf("write boot: %w", err)
	}
	return nil
}

// errTree says that the data of the root do not add up to the manifest's root hash.
var errTree = errors.New("the verity tree is not the manifest's")

// bring makes an image's partition what the manifest says. If the root's data do not add up, it looks at the medium again
// and writes what differs once more.
func (w *slotWriter) bring(ctx context.Context, im *image) error {
	err := w.fill(ctx, im)
	if !errors.Is(err, errTree) {
		return err
	}
	if err := w.surveyMedium(ctx, im, err); err != nil {
		return err
	}
	if len(im.needs) == 0 {
		return fmt.Errorf("%w although all chunks are right: the release is inconsistent", err)
	}
	if err = w.fill(ctx, im); errors.Is(err, errTree) {
		err = errors.Join(err, ErrMedium)
	}
	return err
}

// surveyMedium finds out what of an image is not on the medium, after cause showed that something is missing.
func (w *slotWriter) surveyMedium(ctx context.Context, im *image, cause error) error {
	w.log.Warn("a partition does not hold what was written to it, writing what differs again", "image", im.Name, "cause", cause)
	if err := errors.Join(w.guard.invalidate(), im.dev.Forget()); err != nil {
		return err
	}
	return im.survey(ctx, func(int64) {})
}

// fill writes every chunk that is not in place: zeros, what the running slot has, and then what has to be downloaded. The
// verity tree follows the root's data.
func (w *slotWriter) fill(ctx context.Context, im *image) error {
	out := &writer{dev: im.dev, guard: w.guard, written: &w.transfer.Written}
	if im == w.boot {
		out.head = w.head
	}
	m := w.meter(im.Name, im.Data-im.count().Present)
	zero, local, remote := im.jobs()
	put := func(j chunkJob, data []byte) error {
		for _, i := range j.places {
			if err := out.write(data, im.offsets[i]); err != nil {
				return fmt.Errorf("write %s: %w", im.Name, err)
			}
			w.brought += int64(len(data))
			m.add(int64(len(data)))
		}
		return nil
	}
	for _, j := range append(zero, local...) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		data, ok := im.take(j)
		if !ok {
			remote = append(remote, j)
			continue
		}
		if !im.zeros[j.places[0]] {
			w.transfer.Reused += int64(len(data) * len(j.places))
		}
		if err := put(j, data); err != nil {
			return err
		}
	}
	err := w.fetch(ctx, im, remote, func(f fetched) error {
		data, err := w.chunkOf(ctx, im, f)
		if err != nil {
			return err
		}
		return put(f.job, data)
	})
	if err == nil {
		err = im.writeTree(ctx, out)
	}
	return errors.Join(err, out.sync())
}

// readBack compares the image on the medium with its digest. The head of the boot partition is not on the medium yet.
func (w *slotWriter) readBack(ctx context.Context, im *image) error {
	var head []byte
	if im == w.boot {
		head = w.head
	}
	m := w.meter(im.Name, im.Size)
	sum, err := digest(ctx, im.dev, im.Size, head, m.at)
	if err != nil {
		return fmt.Errorf("read back %s: %w", im.Name, err)
	}
	if sum != im.SHA256 {
		return fmt.Errorf("read back %s: SHA-256 %s instead of %s: %w", im.Name, sum, im.SHA256, ErrMedium)
	}
	return nil
}

// compare reads back what an earlier run has written.
func (w *slotWriter) compare(ctx context.Context, im history.Image, dev Device) error {
	if im.Size > dev.Size() {
		return fmt.Errorf("read back %s: %w", im.Name, ErrMedium)
	}
	return w.readBack(ctx, &image{Image: release.Image{Name: im.Name, Size: im.Size, SHA256: im.SHA256}, dev: dev})
}

// chunkOf returns the bytes that f's job wants. What a delta cannot give, and what arrived altered, is asked for once
// more, whole.
func (w *slotWriter) chunkOf(ctx context.Context, im *image, f fetched) ([]byte, error) {
	w.transfer.Downloaded += int64(len(f.data))
	var data []byte
	var problem error
	if f.job.delta != nil {
		data, problem = im.undelta(f)
	} else if f.err != nil {
		return nil, fmt.Errorf("download chunk %s of %s: %w", f.job.ref.ID, im.Name, f.err)
	} else {
		data, problem = w.codec.Decompress(f.data, f.job.ref)
	}
	if problem == nil {
		return data, nil
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	w.log.Warn("a chunk did not arrive as it should, asking for it once more", "image", im.Name, "chunk", f.job.ref.ID.String(),
		"delta", f.job.delta != nil, "cause", problem)
	j := f.job
	j.delta = nil
	stored, err := w.directory.Get(ctx, j.path(im.base), j.limit())
	if err == nil {
		w.transfer.Downloaded += int64(len(stored))
		data, err = w.codec.Decompress(stored, j.ref)
	}
	if errors.Is(err, chunk.ErrMismatch) {
		err = fmt.Errorf("the source holds something else, copy the release directory there anew: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("download chunk %s of %s: %w", j.ref.ID, im.Name, err)
	}
	return data, nil
}
