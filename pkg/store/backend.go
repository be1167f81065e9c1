package store

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/k3s-io/kine/pkg/server"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

const (
	// readers is how many queries run at once; dqlite works on one at a time.
	readers     = 4
	readersIdle = 10 * time.Minute
)

// Options configure a Backend.
type Options struct {
	// Connector opens connections to the database's leader.
	Connector driver.Connector
	Logger    *slog.Logger
	// MaxHistory bounds the number of revisions kept; 0 is the default.
	MaxHistory int64
	// Quota bounds the size of the live objects in bytes; 0 is MaxQuota.
	Quota int64
	// Confirm returns nil once it is certain that this member still leads, so that no other Backend has written to the database
	// before the call. Answers about the present wait for it. nil: there are no other members.
	Confirm func(ctx context.Context) error
}

// Backend is the key-value store. It implements Source. Where that interface leaves something open, Backend does
// what kine's own backends do.
//
// Only one Backend may write to a database at a time, because it knows the current revision from its own writes. A second one
// would do no damage, since the database does the comparisons, but its reads would miss the first one's latest writes. In a
// cluster the leader has the Backend, and opens a new one for each of its terms. Options.Connector must not connect any more when
// the term has ended, and Options.Confirm must notice a newer leader before its writes could be missed.
type Backend struct {
	log     *slog.Logger
	db      *sql.DB
	codec   *codec
	index   *index
	reader  *reader
	writer  *writer
	feed    *feed
	confirm func(context.Context) error
	quota   *quota
	sweeper *sweeper

	current   atomic.Int64 // newest committed revision known; set before a write is acknowledged
	compacted atomic.Int64 // set before rows go

	stop    context.CancelFunc
	stopped chan struct{}
	tasks   sync.WaitGroup
}

// Open prepares the database and starts the Backend's goroutines.
func Open(ctx context.Context, o Options) (*Backend, error) {
	values, err := newCodec()
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}
	b := &Backend{
		log: o.Logger, db: sql.OpenDB(o.Connector), codec: values, index: newIndex(), confirm: o.Confirm, stopped: make(chan struct{}),
	}
	b.quota = newQuota(o.Quota)
	b.sweeper = newSweeper(b, o.MaxHistory)
	if b.confirm == nil {
		b.confirm = func(context.Context) error { return nil }
	}
	b.db.SetMaxOpenConns(readers)
	b.db.SetMaxIdleConns(readers)
	b.db.SetConnMaxIdleTime(readersIdle)
	b.reader = newReader(b.db, b.codec, b.index)
	b.writer = newWriter(o.Connector, o.Logger, b.index, b.quota.admit, b.committed)

	b.feed = newFeed(b.reader, b.log, b.current.Load, b.compacted.Load)
	b.feed.events = b.reader.events
	run, stop := context.WithCancel(context.Background())
	b.stop = stop
	b.start(func() { b.writer.run(run); close(b.stopped) })
	if err := b.prepare(ctx); err != nil {
		return nil, fmt.Errorf("open store: %w", errors.Join(err, b.Close()))
	}
	b.feed.begin()
	b.start(func() { b.feed.run(run, b.observe) })
	b.start(func() { b.sweeper.run(run) })
	b.start(func() { (&expirer{store: b}).run(run) })
	b.start(func() { b.followPressure(run) })
	return b, nil
}

func (b *Backend) start(task func()) { b.tasks.Go(task) }

// prepare creates the schema where it is missing and loads the counters.
func (b *Backend) prepare(ctx context.Context) error {
	if err := b.checkFormat(ctx); err != nil {
		return err
	}
	statements := make([]statement, len(schema))
	for i, query := range schema {
		statements[i] = newStatement(query)
	}
	if _, err := b.writer.do(ctx, b.stopped, write{statements: statements}); err != nil {
		return fmt.Errorf("create schema: %w", err)
	}
	if err := b.readMeta(ctx); err != nil {
		return err
	}
	if _, err := b.writer.do(ctx, b.stopped, write{statements: []statement{newStatement(sqlTouch)}}); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	if err := b.reader.load(ctx); err != nil {
		return err
	}
	b.current.Store(b.index.newest())
	b.measure()
	return nil
}

// FormatError says that another release wrote the database with another schema. Open has changed nothing in it.
type FormatError struct{ Found, Known int64 }

func (e *FormatError) Error() string {
	by := "an older"
	if e.Found > e.Known {
		by = "a newer"
	}
	return fmt.Sprintf("%s release wrote the data: they have format %d, and this one reads format %d", by, e.Found, e.Known)
}

// checkFormat looks at the format before anything is written.
func (b *Backend) checkFormat(ctx context.Context) error {
	var tables, found int64
	one := func(to *int64) func(*sql.Rows) error { return func(rows *sql.Rows) error { return rows.Scan(to) } }
	if err := b.reader.each(ctx, sqlTable, nil, one(&tables)); err != nil || tables == 0 {
		return err
	}
	if err := b.reader.each(ctx, sqlFormat, nil, one(&found)); err != nil {
		return fmt.Errorf("read format: %w", err)
	}
	if found != 0 && found != format {
		return &FormatError{Found: found, Known: format}
	}
	return nil
}

// Close ends watches, lets writes that have begun finish and stops.
func (b *Backend) Close() error {
	b.feed.close()
	b.stop()
	b.tasks.Wait()
	return b.db.Close()
}

// committed takes note of rows that were written, in the order of revisions.
func (b *Backend) committed(rows []committed) {
	for _, r := range rows {
		b.reader.recent.add(r.entry)
	}
	b.measure()
	b.feed.announce(rows)
	newest := rows[len(rows)-1].id
	if advance(&b.current, newest) {
		b.feed.notify()
	}
	if b.sweeper.overgrown(newest) {
		b.sweeper.wake()
	}
}

// observe finds writes whose outcome was lost.
func (b *Backend) observe(ctx context.Context) error {
	if !b.writer.stale.Load() {
		return nil
	}
	_, err := b.writer.do(ctx, b.stopped, write{})
	return err
}

// advance raises a to at least to, and reports whether it did.
func advance(a *atomic.Int64, to int64) bool {
	for {
		old := a.Load()
		if old >= to {
			return false
		}
		if a.CompareAndSwap(old, to) {
			return true
		}
	}
}

// Start implements Source; Open has done the work.
func (b *Backend) Start(context.Context) error { return nil }

// read calls fn with the revision to answer for: the given one, or for 0 the current one, which it returns. If the answer depends
// on the current revision, read confirms that first. Past revisions are the same for every reader.
func (b *Backend) read(ctx context.Context, revision int64, fn func(at int64) error) (int64, error) {
	for {
		current := b.current.Load()
		if revision <= 0 || revision > current {
			if err := b.confirm(ctx); err != nil {
				return current, toEtcd(err)
			}
		}
		at := revision
		switch {
		case revision <= 0:
			at = current
		case revision > current:
			return current, server.ErrFutureRev
		}
		if at >= b.compacted.Load() {
			// A row may be gone because compaction came between.
			if err := fn(at); err != nil && !(errors.Is(err, errGone) && at < b.compacted.Load()) {
				return current, toEtcd(err)
			}
		}
		// Asked after the read: compaction may have come between.
		if at >= b.compacted.Load() {
			return current, nil
		}
		if revision > 0 {
			return current, server.ErrCompacted
		}
	}
}

// Get returns the current revision and the key as of revision, 0 for now. A
// key that does not exist is nil.
func (b *Backend) Get(ctx context.Context, key string, revision int64, keysOnly bool) (int64, *server.KeyValue, error) {
	var found *server.KeyValue
	rev, err := b.read(ctx, revision, func(at int64) (err error) {
		found, err = b.reader.get(ctx, key, at, keysOnly)
		return err
	})
	return rev, found, err
}

// List returns the current revision and the live keys of a range as of
// revision, 0 for now, in order and at most limit of them, 0 for all.
func (b *Backend) List(ctx context.Context, key, end string, limit, revision int64, keysOnly bool) (int64, []*server.KeyValue, error) {
	var kvs []*server.KeyValue
	rev, err := b.read(ctx, revision, func(at int64) (err error) {
		kvs, err = b.reader.list(ctx, newRange(key, end), limit, at, keysOnly)
		return err
	})
	return rev, kvs, err
}

// Count returns the current revision and the number of live keys of a range.
func (b *Backend) Count(ctx context.Context, key, end string, revision int64) (int64, int64, error) {
	var n int64
	rev, err := b.read(ctx, revision, func(at int64) error {
		n = b.index.count(newRange(key, end), at)
		return nil
	})
	return rev, n, err
}

// Create writes a key that must not exist, and returns its revision. If it returns ErrKeyExists, the key exists at the returned
// revision. A full store answers so too.
func (b *Backend) Create(ctx context.Context, key string, value []byte, lease int64) (int64, error) {
	for {
		out, err := b.write(ctx, write{operation: create, key: key, plain: value, lease: lease})
		if err != nil {
			return b.current.Load(), err
		}
		if out.changed {
			return out.id, nil
		}
		// The key must exist at the revision that the refusal tells. The
		// current one may be that of its deletion, just after the comparison.
		rev, kv, err := b.Get(ctx, key, 0, true)
		if err != nil {
			return rev, err
		}
		if kv != nil {
			return rev, server.ErrKeyExists
		}
	}
}

// Update replaces a key whose latest revision is revision. If another one is the latest, Update returns false and the key as it
// is, or nil if it does not exist.
func (b *Backend) Update(ctx context.Context, key string, value []byte, revision, lease int64) (int64, *server.KeyValue, bool, error) {
	out, err := b.write(ctx, write{operation: update, key: key, plain: value, revision: revision, lease: lease})
	if err != nil {
		return b.current.Load(), nil, false, err
	}
	if !out.changed {
		rev, kv, err := b.Get(ctx, key, 0, false)
		return rev, kv, false, err
	}
	return out.id, &server.KeyValue{Key: key, Value: value, ModRevision: out.id, Lease: lease}, true, nil
}

// Put writes a key whether or not it exists.
func (b *Backend) Put(ctx context.Context, key string, value []byte, lease int64) (int64, error) {
	out, err := b.write(ctx, write{operation: put, key: key, plain: value, lease: lease})
	if err != nil {
		return b.current.Load(), err
	}
	return out.id, nil
}

// Delete removes a key whose latest revision is revision, and returns its last version. Revision 0 means any. If the key does not
// exist, Delete succeeds for revision 0 and reports a failed comparison otherwise.
func (b *Backend) Delete(ctx context.Context, key string, revision int64) (int64, *server.KeyValue, bool, error) {
	out, err := b.write(ctx, write{operation: remove, key: key, revision: revision})
	if err != nil {
		return b.current.Load(), nil, false, err
	}
	if !out.changed {
		rev, kv, err := b.Get(ctx, key, 0, false)
		return rev, kv, revision == 0 && kv == nil, err
	}
	before, err := b.reader.revision(ctx, out.prev, false)
	if err != nil {
		// The key is certainly gone, but its last version is unknown.
		return out.id, &server.KeyValue{Key: key, ModRevision: out.prev}, true, nil
	}
	return out.id, before, true, nil
}

func (b *Backend) write(ctx context.Context, w write) (outcome, error) {
	if w.key == "" {
		return outcome{}, rpctypes.ErrGRPCEmptyKey
	}
	w.value = b.codec.encode(w.plain)
	out, err := b.writer.do(ctx, b.stopped, w)
	if err == nil && !out.changed {
		// Nothing was written, so no quorum has agreed yet that this is the present state.
		err = b.confirm(ctx)
	}
	return out, toEtcd(err)
}

// Watch sends changes to a range from revision on. Revision 0 means from now on. If the revision is before the compact revision,
// the result has an error.
func (b *Backend) Watch(ctx context.Context, key, end string, revision int64) WatchResult {
	if compacted := b.compacted.Load(); revision > 0 && revision < compacted {
		return WatchResult{CompactRevision: compacted}
	}
	events, errs := b.feed.watch(ctx, newRange(key, end), revision)
	return WatchResult{Events: events, Errorc: errs}
}

// CurrentRevision returns the revision of the last acknowledged write, or a newer one.
func (b *Backend) CurrentRevision(ctx context.Context) (int64, error) {
	current := b.current.Load()
	return current, toEtcd(b.confirm(ctx))
}

// DbSize returns the size of the database in bytes.
func (b *Backend) DbSize(ctx context.Context) (int64, error) {
	n, err := b.reader.number(ctx, sqlSize)
	return n, toEtcd(err)
}
