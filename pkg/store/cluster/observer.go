package cluster

import (
	"context"
	"iter"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// observer asks the other members what they see, and notes when they answered.
type observer struct {
	*shared
	addresses *addresses

	mu     sync.Mutex
	seen   map[uint64]sight
	askers map[uint64]*asker
}

// sight is when a member answered last, and what it said of its disk.
type sight struct {
	at   time.Time
	full bool
}

func (s sight) online() bool { return time.Since(s.at) < onlineFor }

// last returns the last sight of a member, the zero value if it never answered.
func (o *observer) last(id uint64) sight {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.seen[id]
}

// forget drops what is noted of a member that was removed.
func (o *observer) forget(id uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.seen, id)
}

// ask asks a member for its view.
func (o *observer) ask(ctx context.Context, id uint64) (view, error) {
	o.mu.Lock()
	a := o.askers[id]
	if a == nil {
		a = &asker{dial: func(ctx context.Context) (net.Conn, error) { return o.network.Dial(ctx, id, protocolTerm) }}
		o.askers[id] = a
	}
	o.mu.Unlock()
	return a.ask(ctx)
}

// askAll asks several members at once, and returns the views of those that answer.
func (o *observer) askAll(ctx context.Context, ids iter.Seq[uint64]) map[uint64]view {
	var mu sync.Mutex
	var wg sync.WaitGroup
	views := map[uint64]view{}
	for id := range ids {
		if id == o.member.ID() {
			continue
		}
		wg.Go(func() {
			if v, err := o.ask(ctx, id); err == nil {
				mu.Lock()
				views[id] = v
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return views
}

// look asks the members for their views and notes who answered.
func (o *observer) look(ctx context.Context, infos []member.Info) {
	ctx, cancel := context.WithTimeout(ctx, roundLimit)
	defer cancel()
	views := o.askAll(ctx, func(yield func(uint64) bool) {
		for _, info := range infos {
			if !yield(info.ID) {
				return
			}
		}
	})
	o.mu.Lock()
	defer o.mu.Unlock()
	for id, v := range views {
		o.seen[id] = sight{time.Now(), v.full}
	}
}

// views asks everybody in the address book and returns their views by member. It drops views that name a leader who is no
// member as far as this member knows: such a leader belongs to a cluster that this member left by a recovery.
func (o *observer) views(ctx context.Context) map[uint64]view {
	infos, err := o.member.Members(ctx)
	if err != nil {
		return nil
	}
	views := o.askAll(ctx, maps.Keys(o.addresses.entries()))
	maps.DeleteFunc(views, func(_ uint64, v view) bool {
		return v.leader != 0 && len(infos) > 0 && !slices.ContainsFunc(infos, func(i member.Info) bool { return i.ID == v.leader })
	})
	return views
}

// client returns a client of a member. The caller closes it.
func (o *observer) client(id uint64) *storeapi.Client {
	return storeapi.NewClient(func(ctx context.Context) (net.Conn, error) { return o.network.Dial(ctx, id, protocolMember) })
}

// statusOf asks a member for its own status.
func (o *observer) statusOf(ctx context.Context, id uint64) (storeapi.Status, error) {
	c := o.client(id)
	defer c.Close()
	return localStatus(ctx, c)
}

// localStatus asks the member of c for its own status.
func localStatus(ctx context.Context, c *storeapi.Client) (theirs storeapi.Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, gossipLimit)
	defer cancel()
	err = c.Do(ctx, http.MethodGet, "/v1/status?local", nil, &theirs)
	return theirs, err
}

// close ends the connections to the other members.
func (o *observer) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, a := range o.askers {
		a.close()
	}
}
