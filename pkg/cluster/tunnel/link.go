package tunnel

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// LinkPath is where Links.Handler is served on the apiserver's port.
	LinkPath = "/cairn/v1/link"

	// linkPing is how long a link may be silent. It is idle nearly always, perhaps on a metered uplink, and NAT routers keep a
	// connection for longer. The server waits longer than the machine, so that only one of them pings.
	linkPing       = time.Minute
	linkServerPing = linkPing + 15*time.Second
	// linkRetry is the longest pause between two attempts to make a link, and linkWait how long a request waits for one.
	linkRetry = 10 * time.Second
	linkWait  = linkRetry + 2*time.Second
	// linkRefresh is how often a machine reads its list of servers.
	linkRefresh = 15 * time.Second
)

// LinkOptions say what RunLink needs. All are required.
type LinkOptions struct {
	// Servers lists the apiservers as host:port. RunLink calls it every 15 s, and every second while it is empty.
	Servers func() []string
	// TLS is called for each new link, so that renewed certificates are used.
	TLS func() (*tls.Config, error)
	// Handler answers the servers' requests.
	Handler http.Handler
	// Report is told nil when the link to a server is up, and otherwise why it is not. Calls are concurrent.
	Report func(server string, err error)
	Log    *slog.Logger
}

// RunLink keeps a link to each of the servers until ctx ends.
func RunLink(ctx context.Context, o LinkOptions) {
	k := keeper{
		kind: "management connection", path: LinkPath, handler: o.Handler, servers: o.Servers, tls: o.TLS, log: o.Log, report: o.Report,
		connect: (&net.Dialer{KeepAlive: -1}).DialContext, // it would cost three times as much as the pings
		http2:   http2Config(linkPing), handshake: handshakeTimeout, pause: backoff(firstRetry, linkRetry), refresh: linkRefresh,
	}
	k.run(ctx)
}

// ErrNoLink says that a machine is not connected to this server.
var ErrNoLink = errors.New("no management connection")

// Links is the server's end of the machines' links. Its methods may be called at any time.
type Links struct {
	log *slog.Logger

	mu      sync.Mutex
	closed  bool
	links   map[string][]*http.ClientConn // by node, the oldest first
	changed chan struct{}                 // closed and replaced when a link comes
}

// NewLinks returns a server's end without links.
func NewLinks(log *slog.Logger) *Links {
	return &Links{log: log, links: map[string][]*http.ClientConn{}, changed: make(chan struct{})}
}

// Handler turns requests for LinkPath into links; identify is that of Server.Handler. A request lasts as long as its link, and the
// end of its context ends the link. A machine may have several, as it may know a server by several addresses.
func (l *Links) Handler(identify func(*http.Request) (node string, ok bool)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		node, ok := admit(w, r, identify)
		if !ok {
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack() // the machine sends nothing before the answer
		if err != nil {
			http.Error(w, "take over the connection: "+err.Error(), http.StatusInternalServerError)
			return
		}
		defer conn.Close()
		client, err := Reverse(conn, http2Config(linkServerPing))
		if err != nil {
			l.log.Warn("management connection failed", "node", node, "remote", r.RemoteAddr, "error", err)
			return
		}
		defer client.Close()
		ctx, ended := context.WithCancel(r.Context())
		defer ended()
		client.SetStateHook(func(c *http.ClientConn) {
			if c.Err() != nil {
				ended()
			}
		})
		if !l.add(node, client) {
			return
		}
		defer l.remove(node, client)
		l.log.Info("machine is connected", "node", node, "remote", r.RemoteAddr)
		<-ctx.Done()
		l.log.Info("machine is disconnected", "node", node, "remote", r.RemoteAddr)
	})
}

// add returns false after Close.
func (l *Links) add(node string, client *http.ClientConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	if all := l.links[node]; len(all) >= maxTunnels {
		go all[0].Close() // TLS waits for a peer that does not read
		l.links[node] = all[1:]
	}
	l.links[node] = append(l.links[node], client)
	close(l.changed)
	l.changed = make(chan struct{})
	return true
}

func (l *Links) remove(node string, client *http.ClientConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.links[node] = slices.DeleteFunc(l.links[node], func(c *http.ClientConn) bool { return c == client })
	if len(l.links[node]) == 0 {
		delete(l.links, node)
	}
}

// newest returns the link of node that was made last, because an older one may be dead and not noticed yet. Without a link it
// returns nil, and a channel that is closed when any link comes.
func (l *Links) newest(node string) (*http.ClientConn, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if all := l.links[node]; len(all) > 0 {
		return all[len(all)-1], nil
	}
	return nil, l.changed
}

// RoundTrip sends a request over the link of node. It waits up to 12 s for a machine that reconnects, and then returns ErrNoLink.
func (l *Links) RoundTrip(node string, r *http.Request) (*http.Response, error) {
	timeout := time.NewTimer(linkWait)
	defer timeout.Stop()
	for {
		client, changed := l.newest(node)
		if client != nil {
			return client.RoundTrip(r)
		}
		select {
		case <-changed:
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		case <-timeout.C:
			return nil, ErrNoLink
		}
	}
}

// Close ends all links and refuses new ones.
func (l *Links) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for _, all := range l.links {
		for _, client := range all {
			go client.Close()
		}
	}
}
