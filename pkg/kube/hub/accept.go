package hub

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/cairn-os/cairn/pkg/cluster/throttle"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// handshakeLimit is how long a connection may take to ask for a link.
	handshakeLimit = 15 * time.Second
	// maxHandshakes and maxHandshakesEach bound the connections that are no links yet: all, and those of one source. A whole chain of
	// shops may come through one proxy.
	maxHandshakes, maxHandshakesEach = 4096, 256
	maxRequest                       = 8 << 10
	// A stranger, who is not approved, may send strangerBurst bytes at once, and then strangerRate in a second.
	strangerBurst, strangerRate = 32 << 10, 256
)

// refusal is an answer with an HTTP status, for a site or for a person.
type refusal struct {
	status int
	text   string
}

func (r *refusal) Error() string { return r.text }

func refuse(status int, format string, args ...any) error {
	return &refusal{status, fmt.Sprintf(format, args...)}
}

// accept serves each connection of l in a goroutine of running, until ctx ends or l is closed.
func (h *Hub) accept(ctx context.Context, l net.Listener, running *sync.WaitGroup) error {
	defer context.AfterFunc(ctx, func() { l.Close() })()
	arrivals := &throttle.Throttle{Name: "hub", Each: 400, All: 800, Log: h.log}
	open := &handshakes{each: map[netip.Prefix]int{}}
	for {
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) && ctx.Err() == nil {
			return err
		}
		if err != nil { // such as no file descriptors
			if retry.Pause(ctx, 100*time.Millisecond) != nil {
				return nil
			}
			continue
		}
		from := sourceOf(addressOf(conn))
		if !arrivals.Allow(from.String()) || !open.begin(from) {
			conn.Close()
			continue
		}
		running.Go(func() {
			ctx, end := context.WithCancelCause(ctx)
			context.AfterFunc(ctx, func() { conn.Close() })
			k, err := h.handshake(ctx, conn, end)
			open.end(from)
			if err != nil {
				h.log.Debug("no link", "remote", conn.RemoteAddr(), "error", err)
				end(err)
				return
			}
			running.Go(func() { h.serveLink(ctx, k) }) // the handshake has made this goroutine's stack large
		})
	}
}

func addressOf(conn net.Conn) netip.Addr {
	from, _ := netip.ParseAddrPort(conn.RemoteAddr().String()) // without one, all count as one source
	return from.Addr().Unmap()
}

// sourceOf returns the addresses that count as one. Whoever has an IPv6 address has its whole network.
func sourceOf(a netip.Addr) netip.Prefix {
	return netip.PrefixFrom(a, min(a.BitLen(), 64)).Masked()
}

// handshakes counts the connections that are no links yet.
type handshakes struct {
	mu   sync.Mutex
	all  int
	each map[netip.Prefix]int
}

func (s *handshakes) begin(from netip.Prefix) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all >= maxHandshakes || s.each[from] >= maxHandshakesEach {
		return false
	}
	s.all++
	s.each[from]++
	return true
}

func (s *handshakes) end(from netip.Prefix) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all--
	if s.each[from]--; s.each[from] == 0 {
		delete(s.each, from)
	}
}

// meteredConn fails when a stranger sends too much, such as a long chain of certificates or a flood of pings.
type meteredConn struct {
	net.Conn
	budget   *rate.Limiter
	approved atomic.Bool
}

func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !c.approved.Load() && !c.budget.AllowN(time.Now(), n) {
		return 0, errors.New("it sends too much before its approval")
	}
	return n, err
}

// handshake reads the request of a connection. It returns a link that is admitted, or tells the other end why not.
func (h *Hub) handshake(ctx context.Context, raw net.Conn, end context.CancelCauseFunc) (*link, error) {
	if c, ok := raw.(*net.TCPConn); ok {
		_ = c.SetKeepAlive(false) // it would cost a site more than its pings; fails only if the connection is closed
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeLimit)
	defer cancel()
	if err := raw.SetDeadline(time.Now().Add(handshakeLimit)); err != nil {
		return nil, err
	}
	k := &link{address: addressOf(raw), end: end, changed: make(chan struct{}, 1)}
	k.meter = &meteredConn{Conn: raw, budget: rate.NewLimiter(strangerRate, strangerBurst)}
	k.conn = tls.Server(k.meter, h.tls)
	request, err := http.ReadRequest(bufio.NewReader(io.LimitReader(k.conn, maxRequest))) // a site sends nothing more before the answer
	if err != nil {
		return nil, err
	}
	if err = k.introduce(request); err == nil {
		err = h.admit(ctx, k)
	}
	if err == nil {
		return k, nil
	}
	r := &refusal{http.StatusServiceUnavailable, "the hub cannot use its store"} // Kubernetes' errors are not for sites
	if !errors.As(err, &r) {
		h.log.Warn("site not admitted", "code", k.key.Code(), "error", err)
	}
	_, _ = fmt.Fprintf(k.conn, "HTTP/1.1 %d %s\r\nContent-Type: text/plain\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s\n", // it may have left
		r.status, http.StatusText(r.status), len(r.text)+1, r.text)
	return nil, err
}

// introduce takes the key and the Hello from the request for a link.
func (k *link) introduce(r *http.Request) (err error) {
	if r.URL.Path != fleet.LinkPath || !tunnel.Asks(r) {
		return refuse(http.StatusNotFound, "this port of a Cairn hub serves only the links of sites")
	}
	var hello fleet.Hello
	if json.Unmarshal([]byte(r.Header.Get(fleet.HelloHeader)), &hello) != nil || hello.Oldest > hello.Newest {
		return refuse(http.StatusBadRequest, "the header %s is not valid", fleet.HelloHeader)
	}
	if hello.Newest < fleet.OldestProtocol {
		return refuse(http.StatusUpgradeRequired, "this site's release is too old for the hub: upgrade the site")
	}
	if hello.Oldest > fleet.NewestProtocol {
		return refuse(http.StatusUpgradeRequired, "the hub's release is too old for this site: upgrade the hub")
	}
	k.protocol, k.token = min(hello.Newest, fleet.NewestProtocol), hello.Token
	k.node, k.serial, k.version = clean(hello.Node, maxName), clean(hello.Serial, maxWord), clean(hello.Version, maxWord)
	if k.node == "" {
		return refuse(http.StatusBadRequest, "the header %s names no node", fleet.HelloHeader)
	}
	if hello.Agent != nil {
		k.claim, err = claimOf(k.conn.ConnectionState().PeerCertificates, k.node, *hello.Agent)
		return err
	}
	if k.key, err = fleet.PeerOf(k.conn.ConnectionState()); err != nil {
		return refuse(http.StatusBadRequest, "%v", err)
	}
	return nil
}

// admit gives a link to its Site, or lets it wait.
func (h *Hub) admit(ctx context.Context, k *link) error {
	if k.claim != nil {
		return h.admitAgent(k)
	}
	if err := h.redeem(ctx, k); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.byKey[k.key]
	if s == nil {
		return h.apply(k, time.Now())
	}
	if !s.arrivals.Allow() {
		return refuse(http.StatusTooManyRequests, "this site connects too often")
	}
	if err := s.links.add(k); err != nil {
		return err
	}
	k.join(s)
	return nil
}
