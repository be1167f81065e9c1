package store

import (
	"context"
	"log/slog"

	"github.com/k3s-io/kine/pkg/server"
)

// Source is what a Server serves: the reads and writes of kine's Backend, and what Server needs to put a key and to serve
// watches.
type Source interface {
	Start(ctx context.Context) error
	Get(ctx context.Context, key string, revision int64, keysOnly bool) (int64, *server.KeyValue, error)
	List(ctx context.Context, key, end string, limit, revision int64, keysOnly bool) (int64, []*server.KeyValue, error)
	Count(ctx context.Context, key, end string, revision int64) (int64, int64, error)
	Create(ctx context.Context, key string, value []byte, lease int64) (int64, error)
	Update(ctx context.Context, key string, value []byte, revision, lease int64) (int64, *server.KeyValue, bool, error)
	Delete(ctx context.Context, key string, revision int64) (int64, *server.KeyValue, bool, error)
	Compact(ctx context.Context, revision int64) (int64, error)
	CurrentRevision(ctx context.Context) (int64, error)
	DbSize(ctx context.Context) (int64, error)

	// Watch sends the changes to a range from revision on, until ctx ends.
	Watch(ctx context.Context, key, end string, revision int64) WatchResult
	// Put writes a key whether or not it exists and returns the revision.
	Put(ctx context.Context, key string, value []byte, lease int64) (int64, error)
	// Head returns the newest revision that watches may be told of.
	Head() int64
	// Compacted returns the revision below which nothing can be read.
	Compacted() int64
	// WaitFor returns when every watch has received all changes up to revision, or ctx has ended.
	WaitFor(ctx context.Context, revision int64)
}

// WatchResult is a watch that has begun. If CompactRevision is not 0, its start was compacted, and it has no channels.
type WatchResult struct {
	CompactRevision int64
	Events          <-chan []*server.Event // closed at the end
	Errorc          <-chan error           // holds why, if the watch failed
}

var _ Source = (*Backend)(nil)

// Head returns the newest committed revision known.
func (b *Backend) Head() int64 { return b.current.Load() }

// Compacted returns the compact revision.
func (b *Backend) Compacted() int64 { return b.compacted.Load() }

// WaitFor returns when every watch has received all changes up to revision, or ctx has ended.
func (b *Backend) WaitFor(ctx context.Context, revision int64) { b.feed.waitFor(ctx, revision) }

// History is a log of changes in a database that has no Backend.
type History interface {
	// Head returns the newest revision up to which every change can be read.
	Head() int64
	// Compacted returns the revision below which changes may be gone.
	Compacted() int64
	// Changes calls each with the changes to a range of keys (see newRange) after one revision, up to and including another, in
	// order. It calls it at most limit times, unless limit is negative. An error of each ends it.
	Changes(ctx context.Context, key, end string, after, upTo int64, limit int, each func(*server.Event) error) error
}

// Feed serves watches of a History as a Backend serves its own: each change once, in order, without a gap.
type Feed struct {
	feed    *feed
	history History
}

// NewFeed returns a Feed that begins at the head of h.
func NewFeed(h History, log *slog.Logger) *Feed {
	f := &Feed{newFeed(historyReader{h}, log, h.Head, h.Compacted), h}
	f.feed.begin()
	return f
}

// Run sends changes to watches until ctx ends, and then ends all watches.
func (f *Feed) Run(ctx context.Context) {
	f.feed.run(ctx, func(context.Context) error { return nil })
	f.feed.close()
}

// Notify tells the Feed that the head of the History has moved.
func (f *Feed) Notify() { f.feed.notify() }

// Watch implements Source.
func (f *Feed) Watch(ctx context.Context, key, end string, revision int64) WatchResult {
	if compacted := f.history.Compacted(); revision > 0 && revision < compacted {
		return WatchResult{CompactRevision: compacted}
	}
	events, errs := f.feed.watch(ctx, newRange(key, end), revision)
	return WatchResult{Events: events, Errorc: errs}
}

// WaitPublished returns when the Feed has read all changes up to revision, or ctx has ended. The History may then drop older ones.
func (f *Feed) WaitPublished(ctx context.Context, revision int64) {
	f.feed.waitPublished(ctx, revision)
}

// WaitFor implements Source.
func (f *Feed) WaitFor(ctx context.Context, revision int64) { f.feed.waitFor(ctx, revision) }

// changeReader is what a feed reads from.
type changeReader interface {
	changes(ctx context.Context, in keyRange, after, upTo int64, limit int, fn func(*server.Event) error) error
}

// historyReader reads from a History.
type historyReader struct{ History }

func (r historyReader) changes(ctx context.Context, in keyRange, after, upTo int64, limit int, fn func(*server.Event) error) error {
	key, end := string(in.start), string(in.end)
	switch {
	case in.all:
		key, end = "", ""
	case in.single():
		end = ""
	case in.open:
		end = "\x00"
	}
	return r.Changes(ctx, key, end, after, upTo, limit, fn)
}
