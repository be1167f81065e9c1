package tunnel

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"
)

const (
	// nodeTimeout is how long a connection waits for any node at all. After a start, the first are back by then.
	nodeTimeout = 3 * time.Second
	// maxTunnels bounds the tunnels of one node. It keeps one; a few more are dead ones that are not noticed yet.
	maxTunnels = 4
)

// tunnel is the connection that a node made.
type tunnel struct {
	node   string
	claims []netip.Addr // the addresses that the node says are its own
	client *http.ClientConn
}

// Handler turns requests for Path into tunnels. identify returns the name of the node that sends a request, by the client
// certificate that the caller has verified. Handler must see requests before anything that wraps their ResponseWriter.
func (s *Server) Handler(identify func(*http.Request) (node string, ok bool)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		node, ok := admit(w, r, identify)
		if !ok {
			return
		}
		claims, err := parseAddresses(r.Header.Get(addressesHeader))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack() // the node sends nothing before the answer
		if err != nil {
			http.Error(w, "take over the connection: "+err.Error(), http.StatusInternalServerError)
			return
		}
		if err := s.accept(conn, &tunnel{node: node, claims: claims}); err != nil {
			s.o.Log.Warn("tunnel not made", "node", node, "remote", r.RemoteAddr, "error", err)
			conn.Close()
		}
	})
}

// admit returns the node that asks for a tunnel or a link. It answers a request that it refuses.
func admit(w http.ResponseWriter, r *http.Request, identify func(*http.Request) (string, bool)) (node string, ok bool) {
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "ask for a tunnel by GET", http.StatusMethodNotAllowed)
		return "", false
	}
	if !Asks(r) {
		w.Header().Set("Upgrade", upgrade)
		http.Error(w, "a tunnel needs HTTP/1.1 and Upgrade: "+upgrade, http.StatusUpgradeRequired)
		return "", false
	}
	node, ok = identify(r)
	if !ok || node == "" {
		http.Error(w, "a tunnel needs the client certificate of a node", http.StatusForbidden)
		return "", false
	}
	return node, true
}

func parseAddresses(text string) (all []netip.Addr, err error) {
	for part := range strings.SplitSeq(text, ",") {
		if part == "" {
			continue
		}
		a, err := netip.ParseAddr(part)
		if err != nil {
			return nil, err
		}
		all = append(all, a.Unmap())
	}
	return all, nil
}

// Asks reports whether r asks to change roles on its connection.
func Asks(r *http.Request) bool {
	return r.Method == http.MethodGet && r.Header.Get("Upgrade") == upgrade && r.ProtoMajor == 1
}

// Reverse answers the request for a tunnel or a link, and uses its connection as a client of HTTP/2.
func Reverse(conn net.Conn, config *http.HTTP2Config) (*http.ClientConn, error) {
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, err
	}
	if _, err := fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", upgrade); err != nil {
		return nil, err
	}
	transport := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		Protocols:   http2Only(), HTTP2: config,
		MaxResponseHeaderBytes: 64 << 10, DisableCompression: true, // the other end may be hostile
	}
	client, err := transport.NewClientConn(context.Background(), "http", "node:80")
	if err != nil {
		return nil, err
	}
	return client, conn.SetDeadline(time.Time{})
}

// heardConn calls heard after each read that brings data.
type heardConn struct {
	net.Conn
	heard func()
}

func (c heardConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.heard()
	}
	return n, err
}

// accept makes conn the connection of t, and t available.
func (s *Server) accept(conn net.Conn, t *tunnel) (err error) {
	if s.o.Heard != nil {
		conn = heardConn{conn, func() { s.o.Heard(t.node) }}
	}
	if t.client, err = Reverse(conn, http2Config(s.o.ping)); err != nil {
		return err
	}
	if !s.add(t) {
		return errors.New("this server stops")
	}
	s.o.Log.Info("node has a tunnel", "node", t.node, "remote", conn.RemoteAddr().String())
	s.warn(t)
	t.client.SetStateHook(func(c *http.ClientConn) {
		if c.Err() != nil && s.remove(t) {
			s.o.Log.Info("node's tunnel ended", "node", t.node, "remote", conn.RemoteAddr().String())
		}
	})
	return nil
}

// warn logs addresses that a node claims and the cluster does not know it by. They do not count. A node for which the cluster
// has no address has not registered yet.
func (s *Server) warn(t *tunnel) {
	known := s.known(t.node)
	for _, c := range t.claims {
		if len(known) > 0 && !slices.Contains(known, c) {
			s.o.Log.Warn("node claims an address that is not its own", "node", t.node, "claimed", c, "known", known)
		}
	}
}

func (s *Server) known(node string) []netip.Addr {
	if s.o.Addresses == nil {
		return nil
	}
	return s.o.Addresses(node)
}

// add makes a tunnel available, and ends the oldest of its node if there are too many. It returns false if the server stops.
func (s *Server) add(t *tunnel) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return false
	}
	all := append(s.tunnels[t.node], t)
	if len(all) > maxTunnels {
		s.o.Log.Warn("node has too many tunnels: its oldest is ended", "node", t.node, "most", maxTunnels)
		go all[0].client.Close() // calls remove
	}
	s.tunnels[t.node] = all
	close(s.changed)
	s.changed = make(chan struct{})
	return true
}

// remove forgets a tunnel. It returns false if it is forgotten already.
func (s *Server) remove(t *tunnel) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.tunnels[t.node], t)
	if i < 0 {
		return false
	}
	if s.tunnels[t.node] = slices.Delete(s.tunnels[t.node], i, i+1); len(s.tunnels[t.node]) == 0 {
		delete(s.tunnels, t.node)
	}
	return true
}

// Nodes lists the nodes that have a tunnel to this server, sorted.
func (s *Server) Nodes() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.tunnels))
}

// End ends the tunnels of a node that may have none any more. Whether it can make another is up to Handler's identify.
func (s *Server) End(node string) {
	s.mu.Lock()
	all := slices.Clone(s.tunnels[node])
	s.mu.Unlock()
	for _, t := range all {
		t.client.Close()
	}
}

// stop ends all tunnels and refuses new ones.
func (s *Server) stop() {
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
	for _, node := range s.Nodes() {
		s.End(node)
	}
}

// errNobody is what a user of the apiserver reads when nothing can carry the connection.
var errNobody = errors.New("no node that may carry it has a tunnel to this server: neither the one it is for nor a server's, " +
	"which carry what is for pods and Services")

// choose returns a tunnel of the node that host belongs to, or else of the own node, which is nearest, or else of another
// server. It waits a moment for nodes to come. It leaves out the tunnels in broken.
func (s *Server) choose(ctx context.Context, host string, broken []*tunnel) (*tunnel, error) {
	timeout := time.NewTimer(nodeTimeout)
	defer timeout.Stop()
	for {
		s.mu.Lock()
		changed := s.changed
		s.mu.Unlock()
		for _, node := range append([]string{s.owner(host), s.o.Node}, s.servers()...) {
			if t := s.newest(node, broken); t != nil {
				return t, nil
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-timeout.C:
			return nil, errNobody
		}
	}
}

// newest returns the tunnel of a node that was made last. A node keeps one to a server, so that an older one is dead and not
// noticed yet.
func (s *Server) newest(node string, broken []*tunnel) *tunnel {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range slices.Backward(s.tunnels[node]) {
		if !slices.Contains(broken, t) {
			return t
		}
	}
	return nil
}

// servers lists the connected nodes that are servers, in any order.
func (s *Server) servers() []string {
	all := slices.DeleteFunc(s.Nodes(), func(node string) bool { return s.o.IsServer == nil || !s.o.IsServer(node) })
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// owner returns the connected node whose name or address host is, or "". A host that is an address is never taken for a name,
// because a node may be called "10.43.0.10". An address that several nodes have belongs to none: the network decides where it
// leads.
func (s *Server) owner(host string) string {
	addr, err := netip.ParseAddr(host)
	if err != nil {
		if s.newest(host, nil) == nil {
			return ""
		}
		return host
	}
	addr = addr.Unmap()
	var owners []string
	for _, node := range s.Nodes() {
		if s.claims(node, addr) && slices.Contains(s.known(node), addr) {
			owners = append(owners, node)
		}
	}
	if len(owners) > 1 {
		s.o.Log.Warn("several nodes have this address: it is taken for none of them", "address", host, "nodes", owners)
	}
	if len(owners) != 1 {
		return ""
	}
	return owners[0]
}

func (s *Server) claims(node string, addr netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.tunnels[node], func(t *tunnel) bool { return slices.Contains(t.claims, addr) })
}
