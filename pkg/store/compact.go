package store

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/k3s-io/kine/pkg/server"
)

const (
	// defaultMaxHistory is how many revisions the store keeps even if nobody compacts: some 7 MB of usual objects. The apiserver
	// keeps five minutes of history, which is more than this only at 33 writes a second and above. The history is then shorter,
	// but still long enough to list and to begin a watch.
	defaultMaxHistory = 10_000
	// sweepStep is how many revisions one transaction of the sweep covers:
	// more would keep writers waiting, fewer would write pages repeatedly.
	sweepStep = 500
	// sweepAgain is how long the sweeper waits after it failed.
	sweepAgain = time.Minute
)

// Compact makes revisions before revision unreadable, at once and durably. A sweep removes their rows in the background. It
// returns the current revision.
func (b *Backend) Compact(ctx context.Context, revision int64) (int64, error) {
	current := b.current.Load()
	switch {
	case revision > current:
		return current, server.ErrFutureRev
	case revision <= b.compacted.Load():
		return current, server.ErrCompacted
	}
	// Synced watches must get their changes before the rows can go.
	b.feed.waitPublished(ctx, revision)
	if _, err := b.writer.do(ctx, b.stopped, write{statements: []statement{newStatement(sqlCompact, revision)}}); err != nil {
		return current, toEtcd(err)
	}
	advance(&b.compacted, revision)
	b.sweeper.wake()
	return current, nil
}

// sweeper removes the rows that compaction left unreadable, in steps, and compacts by itself when the history grows beyond its bound.
type sweeper struct {
	store      *Backend
	maxHistory int64
	swept      int64 // rows up to here are gone
	poke       chan struct{}
}

func newSweeper(store *Backend, maxHistory int64) *sweeper {
	if maxHistory <= 0 {
		maxHistory = defaultMaxHistory
	}
	return &sweeper{store: store, maxHistory: maxHistory, poke: make(chan struct{}, 1)}
}

func (s *sweeper) wake() {
	select {
	case s.poke <- struct{}{}:
	default:
	}
}

// run works until ctx ends.
func (s *sweeper) run(ctx context.Context) {
	ticker := time.NewTicker(sweepAgain)
	defer ticker.Stop()
	for {
		s.retain(ctx)
		if err := s.sweep(ctx); err != nil && ctx.Err() == nil {
			s.store.log.Warn("store: sweep", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-s.poke:
		case <-ticker.C:
		}
	}
}

// retain compacts history beyond its bound. The apiserver compacts every five minutes, which may be missing or too slow.
func (s *sweeper) retain(ctx context.Context) {
	if !s.overgrown(s.store.current.Load()) {
		return
	}
	current := s.store.current.Load()
	target := min(current, max(current-s.maxHistory, s.store.index.historyFrom(s.maxBytes()/2)))
	s.store.log.Debug("store: history is over its bound", "compact", target, "bound", s.maxHistory)
	if _, err := s.store.Compact(ctx, target); err != nil && ctx.Err() == nil {
		s.store.log.Warn("store: compact", "revision", target, "error", err)
	}
}

// maxBytes bounds the size of the replaced and deleted objects in the history. The quota does not count them, and a few hundred
// versions of a large object would fill the memory.
func (s *sweeper) maxBytes() int64 { return s.store.Usage().Quota / 2 }

// overgrown reports that the history is a quarter over its bound in revisions, or over that in bytes, which retain then halves.
// Compaction in smaller steps would write the same pages again and again.
func (s *sweeper) overgrown(newest int64) bool {
	compacted := s.store.compacted.Load()
	return newest-compacted > s.maxHistory+s.maxHistory/4 || s.store.index.historyFrom(s.maxBytes()) > compacted
}

// sweep removes rows up to the compact revision. It continues where it stopped, so a crash loses and repeats nothing.
func (s *sweeper) sweep(ctx context.Context) error {
	for to := s.store.compacted.Load(); s.swept < to && ctx.Err() == nil; {
		next := min(s.swept+sweepStep, to)
		_, err := s.store.writer.do(ctx, s.store.stopped, write{statements: []statement{
			newStatement(sqlSweepReplaced, s.swept, next),
			newStatement(sqlSweepTombstones, s.swept, next),
			newStatement(sqlSwept, next),
		}})
		if err != nil {
			return fmt.Errorf("sweep %d-%d: %w", s.swept, next, err)
		}
		s.swept = next
		if next == to {
			s.store.index.compact(to)
		}
	}
	return nil
}

// readMeta loads the counters in the table meta.
func (b *Backend) readMeta(ctx context.Context) error {
	var version, compacted int64
	err := b.reader.each(ctx, sqlMeta, nil, func(rows *sql.Rows) error {
		return rows.Scan(&version, &compacted, &b.sweeper.swept)
	})
	if err != nil {
		return fmt.Errorf("read meta: %w", err)
	}
	if version != format {
		return &FormatError{Found: version, Known: format}
	}
	b.compacted.Store(compacted)
	return nil
}
