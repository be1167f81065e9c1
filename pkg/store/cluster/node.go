package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/store/damage"
	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// Protocols between members (see peer.Network.Handle).
const (
	protocolRaft   = "cairn-raft/1"
	protocolEtcd   = "cairn-etcd/1"
	protocolMember = "cairn-member/1"
	protocolTerm   = "cairn-term/1"
)

const (
	// watchInterval is the pause between two looks for the leader. A lone member looks every aloneInterval, because nobody else
	// can lead.
	watchInterval = 200 * time.Millisecond
	aloneInterval = 2 * time.Second
	// electionInterval is that pause while an election is likely, which is for electionTime after a raft connection has ended.
	electionInterval = 10 * time.Millisecond
	electionTime     = time.Second
	// joinRest is the pause between two rounds through the join list.
	joinRest = 2 * time.Second
	// gossipInterval is how often addresses are exchanged with each member.
	gossipInterval = 30 * time.Second
	gossipLimit    = 5 * time.Second
	// transferLimit bounds the hand-over of leadership.
	transferLimit = 5 * time.Second
	// unsureMost is how often in a row the member may fail to answer who leads.
	unsureMost = 5
	// settleTime is the pause between the end of leadership and the member's end. dqlite aborts the process when it closes a member
	// that leads, or led a moment ago, and still has entries on their way (uvAppendClose, sm_move).
	settleTime = time.Second
)

// Network says how other members reach this one.
type Network struct {
	Listen    string   // host:port to listen on
	Advertise []string // host:port under which others reach it; the listener's own when empty
	// Own, when set, returns the addresses in place of Advertise. The node calls it each time that it exchanges addresses, because
	// they may change, and from several goroutines. While Own fails, as on a machine whose cable is pulled, the other members
	// keep the last addresses.
	Own         func() ([]string, error)
	Credentials peer.Credentials
}

// Config configures a node of the store.
type Config struct {
	Dir         string // holds the member's directory and what the store keeps beside it
	Socket      string // where clients connect
	AdminSocket string // where the operator connects; none when empty
	Name        string // of the machine, unique in the cluster
	Network     *Network
	Join        []string // addresses of members; a node without data joins their cluster
	// Peers, when set, returns further addresses at which members may be. A node that knows no leader looks there for its cluster.
	// A node without data joins there and does not begin a cluster.
	Peers func() []string
	// Discover, when set, returns addresses that anybody may have offered. They count only while a member looks for its leader: a
	// stranger must not keep a node from beginning a cluster.
	Discover func(context.Context) []string
	// Begun is a file outside Dir. A node that begins a cluster writes it once it serves. If the file exists, a node without data
	// and without members to join refuses to begin another cluster. No file when empty.
	Begun   string
	Witness bool
	Zone    string // failure domain
	Voters  int    // how many members should vote, 3 when 0
	// SnapshotInterval is how often the leader takes a snapshot (0: 6 hours), SnapshotKeep how many it keeps (0: 5).
	SnapshotInterval time.Duration
	SnapshotKeep     int
	// Memory is the machine's, in bytes. It bounds the quota unless it is 0.
	Memory   int64
	Problems *problem.Board // gets what is wrong with the disk, the quota and the snapshots; may be nil
	Logger   *slog.Logger
	Ready    func() // called once when clients are served
}

// signal wakes a loop. Several signals before the loop wakes count as one.
type signal chan struct{}

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// shared is what all parts of a Node work with. Member and network are there once the Node has started.
type shared struct {
	config  Config
	log     *slog.Logger
	member  *member.Member
	network *peer.Network // nil for a node without a network
	poked   signal        // look at once who leads
	tasks   sync.WaitGroup

	latency time.Duration             // from which heartbeats and timeouts follow
	broken  atomic.Pointer[time.Time] // when a raft connection ended last
}

// Node is a running node of the store: it starts the member, follows leadership and serves while the member leads.
type Node struct {
	*shared
	space      *diskSpace
	addresses  *addresses
	observer   *observer
	membership *membership
	router     *router
	snapshots  *snapshots
	api        *api

	failed chan error // why the node must end; the first reason counts
	ready  sync.Once
	timing storeapi.Disk

	mu      sync.Mutex
	joining error // why a join has not succeeded yet
	unread  error // why this member cannot serve what it holds: a *store.FormatError
	removed bool  // the others say that this is no member any more

	replaces uint64    // the member that this one was before its data were set aside
	tried    uint64    // the term of the last service; of lead alone
	declined time.Time // when this member last led and could not read what it holds; of lead alone
	led      time.Time // when this member served last; of lead alone, and after it
}

// Run serves until ctx ends. It returns an error when the node cannot serve and a restart of the process may help.
func Run(ctx context.Context, c Config) error { return newNode(c).run(ctx) }

func newNode(c Config) *Node {
	s := &shared{config: c, log: c.Logger, poked: make(signal, 1)}
	n := &Node{shared: s, failed: make(chan error, 1), snapshots: &snapshots{shared: s}, space: &diskSpace{shared: s}}
	n.addresses = &addresses{shared: s, news: make(signal, 1), strangers: map[uint64]time.Time{}}
	n.observer = &observer{shared: s, addresses: n.addresses, seen: map[uint64]sight{}, askers: map[uint64]*asker{}}
	n.membership = &membership{shared: s, space: n.space, addresses: n.addresses, observer: n.observer, gone: map[uint64]bool{}}
	n.router = &router{shared: s, membership: n.membership, current: &route{changed: make(chan struct{})}}
	n.api = &api{shared: s, node: n, peers: newInbox("peers")}
	return n
}

func (n *Node) run(ctx context.Context) (err error) {
	if err := os.MkdirAll(n.config.Dir, 0o700); err != nil {
		return err
	}
	// Clients that connect before there is a leader wait.
	local, err := rootsocket.Listen(n.config.Socket)
	if err != nil {
		return err
	}
	if err := n.start(ctx); err != nil {
		return errors.Join(err, local.Close())
	}
	run, stop := context.WithCancel(ctx)
	defer stop()
	task := func(what string, f func() error) {
		n.tasks.Go(func() {
			if err := f(); err != nil {
				n.fatal(fmt.Errorf("%s: %w", what, err))
			}
		})
	}
	task("serve", func() error { return n.router.accept(run, local) })
	if n.config.AdminSocket != "" {
		l, err := rootsocket.Listen(n.config.AdminSocket)
		if err != nil {
			return errors.Join(err, n.close())
		}
		task("admin API", func() error { return serveHTTP(run, l, n.api.handler(true)) })
	}
	task("member", func() error { return n.guard(run) })
	task("space", func() error { return n.followSpace(run) })
	task("problems", func() error { n.report(run); return nil })
	task("mark", func() error { n.mark(run); return nil })
	if n.network != nil {
		task("peers", func() error { return serveHTTP(run, n.api.peers, n.api.handler(false)) })
		task("join", func() error { n.join(run); return nil })
		task("addresses", func() error { n.addresses.gossip(run); return nil })
		task("own addresses", func() error { n.addresses.followOwn(run); return nil })
		task("search", func() error { n.seek(run); return nil })
	}
	leading := make(chan struct{})
	go func() {
		defer close(leading)
		n.lead(run)
	}()
	select {
	case <-ctx.Done():
	case err = <-n.failed:
	}
	stop()
	<-leading
	n.tasks.Wait()
	return errors.Join(err, n.close())
}

// start starts the member and connects it to the others.
func (n *Node) start(ctx context.Context) error {
	if err := n.space.await(ctx); err != nil {
		return err
	}
	p := preparation{shared: n.shared}
	if err := p.run(); err != nil {
		return err
	}
	n.replaces = p.replaces
	sync, err := probeSync(n.config.Dir)
	if err != nil && !damage.IsFull(err) {
		return err
	}
	n.latency = latencyFor(sync)
	n.timing = storeapi.Disk{Sync: sync, Heartbeat: n.latency * 3 / 2, Election: n.latency * 15}
	if sync > slowSync {
		n.log.Warn("store: the disk is slow: each change of the cluster's state takes at least this long; use a better card or disk",
			"synchronous-write", sync, "election", n.timing.Election)
	}
	sole, err := soleVoter(n.config)
	if err != nil {
		return err
	}
	o := member.Options{Dir: memberDir(n.config.Dir), Latency: n.latency, NewTerm: sole, Logger: n.log}
	connected := make(chan struct{})
	if n.config.Network != nil {
		o.Join = len(n.config.Join) > 0
		o.Dial = func(ctx context.Context, id uint64) (net.Conn, error) {
			select {
			case <-connected:
				return n.network.Dial(ctx, id, protocolRaft)
			default:
				return nil, errors.New("not connected yet") // The member starts before there is a network.
			}
		}
	}
	if n.member, err = member.Start(o); err != nil {
		return err
	}
	if n.config.Network == nil {
		return nil
	}
	// The network outlives ctx, because leadership is handed over through it.
	network, err := peer.Listen(context.WithoutCancel(ctx), peer.Config{
		ID: n.member.ID(), Listen: n.config.Network.Listen, Credentials: n.config.Network.Credentials,
		BookFile: filepath.Join(n.config.Dir, bookFile), Logger: n.log,
	})
	if err != nil {
		return errors.Join(err, n.member.Close())
	}
	n.network = network
	close(connected)
	network.Book().Remove(n.replaces) // This member has its addresses now.
	if err := n.addresses.announce(); err != nil {
		return errors.Join(err, network.Close(), n.member.Close())
	}
	network.Handle(protocolRaft, n.membership.serveRaft)
	network.Handle(protocolTerm, func(_ context.Context, _ uint64, conn net.Conn) { _ = answerViews(conn, n.view) })
	network.HandleServers(protocolEtcd, n.router.serveEtcd)
	network.Handle(protocolMember, n.api.serveMember)
	network.Start()
	return nil
}

func (n *Node) close() error {
	var errs []error
	if n.network != nil {
		n.observer.close()
		_ = n.api.peers.Close()
	}
	if rest := settleTime - time.Since(n.led); n.network != nil && !n.led.IsZero() && rest > 0 {
		_ = retry.Pause(context.Background(), rest)
	}
	errs = append(errs, n.member.Close())
	if err := damage.UpdateMark(memberDir(n.config.Dir)); err != nil {
		n.log.Warn("store: write the mark of the log", "error", err)
	}
	if n.network != nil {
		errs = append(errs, n.network.Close())
	}
	return errors.Join(errs...)
}

// fatal ends the node with an error. Its supervisor starts it again.
func (n *Node) fatal(err error) {
	select {
	case n.failed <- err:
	default:
	}
}

// noteBegun writes the file Config.Begun. After a power cut before that, the next start writes it.
func (n *Node) noteBegun() {
	if n.config.Begun == "" {
		return
	}
	if _, err := os.Lstat(n.config.Begun); err == nil {
		return
	}
	text := "This server has begun a store. While this file exists, it does not begin an empty one in its place.\n"
	if err := atomicfile.Write(n.config.Begun, []byte(text), 0o600); err != nil {
		n.log.Warn("store: write the file that marks a begun store", "error", err)
	}
}

// mark notes every markInterval how far the log has come (see damage.UpdateMark).
func (n *Node) mark(ctx context.Context) {
	ticker := time.NewTicker(markInterval)
	defer ticker.Stop()
	for {
		if err := damage.UpdateMark(memberDir(n.config.Dir)); err != nil && !errors.Is(err, os.ErrNotExist) {
			n.log.Warn("store: write the mark of the log", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}
