// Package balancer forwards a node's connections to an apiserver that works.
//
// The kubelet, the proxy and the pod network of a node talk to one loopback address that never changes. The balancer
// forwards each connection to one of the servers: on a server to its own, on an agent to one that the node's name picks, so
// that agents spread. All new connections go to the same server while it works.
//
// The balancer checks the servers all the time: it connects to each and asks for /readyz. The result has two uses:
//
//   - New connections go to another server as soon as a server refuses connections, is silent for 2 s, hangs in a TLS
//     handshake for 4 s, or says twice that it is not ready.
//   - Connections to a dead server are cut, because a watch on a machine without power would hang for a quarter of an
//     hour. Clients connect again at once. A server that only lacks readiness keeps its connections for 15 s.
//
// Connections are cut only if another server has passed a check since the first one began to fail. If all servers fail, this
// machine has lost its network or is too busy, and the connections may live on.
//
// The server in use is checked every 2.4 s, so that clients wait at most 5 s for a server that has lost power. The kernel's
// TCP_USER_TIMEOUT alone cannot replace these checks: a quiet watch sends nothing, and a bad uplink (300 ms each way, 2 % loss)
// often pauses for 3 s. A check survives such an uplink because it sends several packets before it gives up.
//
// The balancer does not look at the data: clients do TLS with the apiserver itself. It keeps the list of servers in a file,
// so that a node finds its cluster even if the server that it joined by is gone.
package balancer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// Options describe a balancer. Addresses of servers are host:port.
type Options struct {
	// Listen is an IPv4 loopback address; empty means layout.OwnBalancer. The balancer also serves the same port of ::1 if the
	// machine has IPv6.
	Listen string
	// File keeps the list of servers between starts. Its directory must exist.
	File string
	// Initial are the servers that the node joined by. They are used while there is no file, and later when no server in
	// the list answers.
	Initial []string
	// Prefer is used whenever it is ready: on servers, their own apiserver. It need not be in the list.
	Prefer string
	// Seed is the node's name: it picks among equal servers.
	Seed string
	// TLS returns whom checks trust as a server, and by which name. It is called for each check, so that it may read files
	// that appear or change. If it is nil or fails, a check only finds out whether the server accepts connections.
	TLS func() (*tls.Config, error)
	Log *slog.Logger
}

// timing holds the balancer's intervals and limits.
type timing struct {
	interval time.Duration // between checks of a server
	brisk    time.Duration // the same for the server in use, when there is another to go to
	spare    time.Duration // the same for a ready server that is not in use
	soon     time.Duration // until the next check after a doubtful one
	silence  time.Duration // until a check gives up a server that sends no packet
	answer   time.Duration // for the TLS handshake of a check, and again for the answer
	dial     time.Duration // for a client's connection, from the last attempt on
	stagger  time.Duration // until a client's connection tries the next server as well
	again    time.Duration // until a check tries to connect once more
	grace    time.Duration // how long a server that is not ready keeps its connections
	vanish   time.Duration // until the kernel gives up a silent peer
}

func defaultTiming() timing {
	return timing{
		interval: 5 * time.Second, brisk: 2400 * time.Millisecond, spare: 10 * time.Second, soon: time.Second,
		silence: 2 * time.Second, answer: 4 * time.Second, dial: 2 * time.Second,
		stagger: 500 * time.Millisecond, again: 350 * time.Millisecond, grace: 15 * time.Second, vanish: 15 * time.Second,
	}
}

// Balancer forwards connections while Run runs. Its methods are safe for concurrent use.
type Balancer struct {
	o         Options
	timing    timing
	network   network
	pool      *pool
	listeners []net.Listener
}

// New reads the list of servers and begins to listen. Clients may connect from now on; Run serves them.
func New(o Options) (*Balancer, error) {
	t := defaultTiming()
	return newBalancer(o, t, kernel(t.vanish))
}

func newBalancer(o Options, t timing, n network) (*Balancer, error) {
	if o.Listen == "" {
		o.Listen = layout.OwnBalancer()
	}
	if o.Prefer != "" {
		if err := membership.CheckAddress(o.Prefer); err != nil {
			return nil, fmt.Errorf("preferred %w", err)
		}
	}
	b := &Balancer{o: o, timing: t, network: n}
	servers, err := b.startingList()
	if err != nil {
		return nil, err
	}
	if err := b.listen(); err != nil {
		return nil, err
	}
	if err := b.checkLoop(slices.Concat(servers, o.Initial)); err != nil {
		return nil, errors.Join(err, b.closeListeners())
	}
	b.pool = newPool(o, t)
	b.pool.set(servers)
	return b, nil
}

// startingList returns the servers in the file, or else the initial ones. It sets a damaged file aside.
func (b *Balancer) startingList() ([]string, error) {
	servers, err := Kept(b.o.File)
	if err == nil {
		return servers, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		aside := b.o.File + ".corrupt"
		b.o.Log.Warn("the list of servers is damaged: starting with the servers that the node joined by",
			"file", b.o.File, "kept", aside, "err", errors.Join(err, os.Rename(b.o.File, aside)))
	}
	if len(b.o.Initial) == 0 && b.o.Prefer != "" {
		return []string{b.o.Prefer}, nil
	}
	if servers, err = normalize(b.o.Initial); err != nil {
		return nil, fmt.Errorf("initial servers: %w", err)
	}
	return servers, nil
}

// listen opens the IPv4 address, and the same port of ::1 if the machine has IPv6.
func (b *Balancer) listen() error {
	first, err := b.network.Listen(context.Background(), "tcp", b.o.Listen)
	if err != nil {
		return fmt.Errorf("listen for the node's clients: %w", err)
	}
	b.listeners = []net.Listener{first}
	addr, ok := first.Addr().(*net.TCPAddr)
	if !ok || !addr.IP.IsLoopback() {
		return errors.Join(fmt.Errorf("listen on %s: must be a loopback address, because whoever reaches it reaches the cluster", b.o.Listen), b.closeListeners())
	}
	second, err := b.network.Listen(context.Background(), "tcp6", net.JoinHostPort("::1", strconv.Itoa(addr.Port)))
	switch {
	case err == nil:
		b.listeners = append(b.listeners, second)
	case !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.EAFNOSUPPORT): // a machine without IPv6
		b.o.Log.Warn("clients cannot reach the apiserver by IPv6", "err", err)
	}
	return nil
}

func (b *Balancer) closeListeners() error {
	var problems []error
	for _, l := range b.listeners {
		if err := l.Close(); !errors.Is(err, net.ErrClosed) {
			problems = append(problems, err)
		}
	}
	return errors.Join(problems...)
}

// checkLoop refuses a list that would make the balancer connect to itself.
func (b *Balancer) checkLoop(servers []string) error {
	for _, l := range b.listeners {
		if slices.Contains(servers, l.Addr().String()) {
			return fmt.Errorf("server %s: is this balancer itself", l.Addr())
		}
	}
	return nil
}

// Addr is the IPv4 address that clients connect to.
func (b *Balancer) Addr() string { return b.listeners[0].Addr().String() }

// Servers describes the servers, sorted by address.
func (b *Balancer) Servers() []Server { return b.pool.snapshot() }

// Disconnect ends all connections to the servers.
func (b *Balancer) Disconnect(why string) {
	b.pool.mu.Lock()
	defer b.pool.mu.Unlock()
	for _, s := range b.pool.servers {
		b.pool.cut(s, why)
	}
}

// Set replaces the list of servers, also in the file. It keeps connections to servers that stay and cuts those to servers
// that left. The new list is in use even if the file cannot be written.
func (b *Balancer) Set(servers []string) error {
	servers, err := normalize(servers)
	if err == nil {
		err = b.checkLoop(servers)
	}
	if err != nil {
		return err
	}
	b.pool.set(servers)
	return save(b.o.File, servers)
}

// Run forwards connections and checks servers until parent ends. It returns an error if it can no longer accept connections.
// It leaves nothing running.
func (b *Balancer) Run(parent context.Context) error {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	var group sync.WaitGroup
	for _, l := range b.listeners {
		group.Go(func() { cancel(b.accept(ctx, l, &group)) })
	}
	group.Go(func() { b.watch(ctx) })
	<-ctx.Done()
	err := b.closeListeners()
	group.Wait()
	if parent.Err() == nil {
		err = errors.Join(context.Cause(ctx), err)
	}
	return err
}

// accept serves a listener until ctx ends.
func (b *Balancer) accept(ctx context.Context, l net.Listener, group *sync.WaitGroup) error {
	for {
		client, err := l.Accept()
		switch {
		case err == nil:
			group.Go(func() { b.serve(ctx, client.(conn)) })
		case ctx.Err() != nil:
			return nil
		case !ownFault(err):
			return fmt.Errorf("accept on %s: %w", l.Addr(), err)
		case retry.Pause(ctx, b.timing.soon) != nil: // out of file descriptors for a moment: clients wait in the queue
			return nil
		}
	}
}

// serve forwards one connection until it ends.
func (b *Balancer) serve(ctx context.Context, client conn) {
	defer client.Close()
	order := b.pool.order()
	s, upstream, err := b.connect(ctx, order, b.timing.stagger, b.timing.dial)
	if ctx.Err() == nil {
		b.pool.reached(err)
	}
	if err != nil {
		return
	}
	// The servers before s refused the connection or were slow to answer.
	b.pool.ask(order[:slices.Index(order, s)]...)
	c := &session{client: client, upstream: upstream}
	defer context.AfterFunc(ctx, c.cut)()
	if !b.pool.join(s, c) {
		c.cut()
		return
	}
	err = c.run()
	b.pool.leave(s, c)
	if err != nil {
		b.pool.ask(s)
	}
}
