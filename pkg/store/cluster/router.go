package cluster

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/peer"
)

const (
	// routeLimit is how long a connection waits for a leader. gRPC clients give up after 20 s by themselves, and try again sooner if
	// the connection is closed.
	routeLimit = 10 * time.Second
	// rest is the pause between two attempts to reach a leader.
	rest = 50 * time.Millisecond
	// acceptRest is the pause after a connection could not be accepted.
	acceptRest = 200 * time.Millisecond
)

// route says where clients' connections go now.
type route struct {
	leader  uint64        // 0: unknown
	own     bool          // this member knows the leader itself, not only from others
	service *service      // not nil while this member serves
	changed chan struct{} // closed when the route is replaced
}

// router connects clients to the Backend of the leader.
type router struct {
	*shared
	membership *membership

	mu      sync.Mutex
	current *route
}

func (rt *router) route() *route {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	return rt.current
}

func (rt *router) setRoute(leader uint64, own bool, s *service) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.current.leader == leader && rt.current.service == s {
		rt.current = &route{leader: leader, own: own, service: s, changed: rt.current.changed}
		return
	}
	close(rt.current.changed)
	rt.current = &route{leader: leader, own: own, service: s, changed: make(chan struct{})}
}

// accept takes local clients' connections until ctx ends.
func (rt *router) accept(ctx context.Context, l net.Listener) error {
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	for {
		conn, err := l.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			// Too many open files, or a client that hung up. The next one may succeed.
			rt.log.Warn("store: accept a client", "error", err)
			_ = retry.Pause(ctx, acceptRest) // Accept says that ctx ended.
			continue
		}
		rt.tasks.Go(func() { rt.carry(ctx, conn) })
	}
}

// carry connects a local client to the Backend, here or at the leader. A connection to another machine ends when the leader
// changes. The client then connects again and continues from the revision that it has.
func (rt *router) carry(ctx context.Context, conn net.Conn) {
	waiting, cancel := context.WithTimeout(ctx, routeLimit)
	defer cancel()
	for waiting.Err() == nil {
		r := rt.route()
		switch {
		case r.service != nil:
			if r.service.inbox.offer(conn) {
				return
			}
		case r.leader != 0 && r.leader != rt.member.ID():
			if rt.carryTo(ctx, waiting, conn, r) {
				return
			}
		}
		select {
		case <-r.changed:
		case <-time.After(rest):
		case <-waiting.Done():
		}
	}
	_ = conn.Close() // The client tries again.
}

// carryTo bridges a connection to the leader of a route. It returns false if it could not reach the leader. Nothing was sent then.
func (rt *router) carryTo(ctx, waiting context.Context, conn net.Conn, r *route) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rt.tasks.Go(func() {
		select {
		case <-r.changed:
			cancel()
		case <-ctx.Done():
		}
	})
	dialing, stop := context.WithCancel(waiting)
	defer stop()
	context.AfterFunc(ctx, stop) // The leader's machine may be dead, and another one lead by now.
	far, err := rt.network.Dial(dialing, r.leader, protocolEtcd)
	if err != nil {
		rt.poked.send()
		return false
	}
	peer.Bridge(ctx, conn, far)
	rt.poked.send() // The connection may have ended because the leader did.
	return true
}

// serveEtcd connects a client of another member to the Backend here. It waits a moment for the Backend, because the other member may
// know earlier that this one leads. It refuses clients of peers that are no members any more.
func (rt *router) serveEtcd(ctx context.Context, from uint64, conn net.Conn) {
	waiting, cancel := context.WithTimeout(ctx, routeLimit/2)
	defer cancel()
	for waiting.Err() == nil {
		r := rt.route()
		if r.service != nil {
			if !rt.membership.listed(waiting, r.service, from) {
				rt.log.Debug("store: client of a peer that is not a member refused", "member", member.Name(from))
				return
			}
			tracked := &closing{Conn: conn, closed: make(chan struct{})}
			if r.service.inbox.offer(tracked) {
				// The network closes the connection when this returns.
				select {
				case <-tracked.closed:
				case <-ctx.Done():
				}
				return
			}
		}
		if r.leader != 0 && r.leader != rt.member.ID() {
			return
		}
		select {
		case <-r.changed:
		case <-time.After(rest):
		case <-waiting.Done():
		}
	}
}
