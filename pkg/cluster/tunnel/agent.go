package tunnel

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/linger"
)

const (
	// firstRetry is how long a node waits before it makes a lost tunnel again. It waits twice as long after each failure, up to
	// five times as long: webhooks need the tunnel of a server that restarts.
	firstRetry = time.Second
	// dialTimeout is how long a node tries to reach a target. Webhooks have 10 s by default, of which some must be left.
	dialTimeout = 5 * time.Second
)

// AgentOptions say what RunAgent needs.
type AgentOptions struct {
	// Node is the name in the client certificate.
	Node string
	// Addresses are those of this machine by which apiservers know its kubelet.
	Addresses []netip.Addr
	// KubeletPort is the port of a kubelet that runs in this process, or 0. Its connections stay open until the apiserver has read
	// them; see package linger.
	KubeletPort uint16
	// Servers lists the apiservers as host:port. RunAgent calls it every 2 s; a server that left the list loses its tunnel.
	Servers func() []string
	// TLS is called for each new tunnel, so that renewed certificates are used.
	TLS func() (*tls.Config, error)
	Log *slog.Logger

	ping, retry time.Duration // pingAfter and firstRetry, shorter in tests
}

// RunAgent keeps a tunnel to each of the servers until ctx ends, and dials for them from this machine.
func RunAgent(ctx context.Context, o AgentOptions) error {
	if o.Node == "" || o.Servers == nil || o.TLS == nil || o.Log == nil {
		return errors.New("tunnel: a node's name, servers, certificates and log are needed")
	}
	o.ping, o.retry = cmp.Or(o.ping, pingAfter), cmp.Or(o.retry, firstRetry)
	var own []string
	for _, a := range o.Addresses {
		own = append(own, a.Unmap().String())
	}
	k := keeper{
		kind: "tunnel", path: Path, header: http.Header{addressesHeader: {strings.Join(own, ",")}}, handler: http.HandlerFunc(o.carry),
		servers: o.Servers, tls: o.TLS, log: o.Log, report: func(string, error) {}, connect: new(net.Dialer).DialContext,
		http2: http2Config(o.ping), handshake: handshakeTimeout, pause: backoff(o.retry, 5*o.retry), refresh: 2 * o.retry,
	}
	k.run(ctx)
	return nil
}

// carry dials what the apiserver asks for, and copies between that connection and the stream until either ends.
func (o AgentOptions) carry(w http.ResponseWriter, r *http.Request) {
	o.Log.Debug("dialling for the apiserver", "target", r.Host)
	conn, err := o.dialTarget(r.Context(), r.Host)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer conn.Close()
	// The server gave up the stream, or the tunnel broke.
	defer context.AfterFunc(r.Context(), func() { reset(conn) })()
	out := flusher{w, http.NewResponseController(w)}
	if out.Flush() != nil {
		return
	}
	go func() {
		if _, err := io.Copy(conn, r.Body); err != nil {
			reset(conn)
		}
		conn.Close() // the apiserver's end is closed
	}()
	_, _ = io.Copy(out, conn) // either end may close at any time
}

// dialTarget connects to address, which may hold the node's own name: the machine may have no way to look it up.
func (o AgentOptions) dialTarget(ctx context.Context, address string) (net.Conn, error) {
	if host, port, err := net.SplitHostPort(address); err == nil && host == o.Node && len(o.Addresses) > 0 {
		address = net.JoinHostPort(o.Addresses[0].String(), port)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if to, err := netip.ParseAddrPort(address); err == nil && to.Port() == o.KubeletPort && slices.Contains(o.Addresses, to.Addr()) {
		return linger.Dial(ctx, address)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// reset closes a connection so that the target is told even if it does not read: an ordinary end would wait behind the data.
func reset(conn net.Conn) {
	if c, ok := conn.(interface{ SetLinger(int) error }); ok {
		_ = c.SetLinger(0) // fails if it is closed already
	}
	conn.Close()
}

// flusher sends what is written at once.
type flusher struct {
	io.Writer
	*http.ResponseController
}

func (f flusher) Write(p []byte) (int, error) {
	n, err := f.Writer.Write(p)
	return n, errors.Join(err, f.Flush())
}
