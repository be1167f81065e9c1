package tunnel

import (
	"context"
	"crypto/tls"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"time"
)

const (
	// uplinkHandshake is longer than that within a cluster: a proxy may be on the way, and a hub that restarts has many callers.
	uplinkHandshake = 30 * time.Second
	// uplinkStreams and uplinkHeaderBytes bound the memory that a hub can take from a site.
	uplinkStreams     = 100
	uplinkHeaderBytes = 64 << 10
	// leastFrameSize is the lowest limit that HTTP/2 allows.
	leastFrameSize = 16 << 10
)

// UplinkOptions say what RunUplink needs. All are required.
type UplinkOptions struct {
	Server string // host:port
	// Path and Header make up the request. It is sent only after the handshake has passed the checks of TLS.
	Path   string
	Header http.Header
	TLS    *tls.Config
	// Dial returns a TCP connection to Server, perhaps through a proxy.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Handler answers the server's requests.
	Handler http.Handler
	// Pause is the longest time between two attempts. Each pause is a random part of it.
	Pause time.Duration
	// Report is told nil when the link is up, and otherwise why it is not.
	Report func(error)
	Log    *slog.Logger
}

// RunUplink keeps a link to one server outside of the cluster until ctx ends. It trusts that server less than RunLink trusts its own.
func RunUplink(ctx context.Context, o UplinkOptions) {
	limits := http2Config(linkPing)
	limits.MaxConcurrentStreams, limits.MaxReceiveBufferPerConnection = uplinkStreams, uplinkStreams*streamWindow
	limits.MaxReadFrameSize = leastFrameSize
	k := keeper{
		kind: "link", path: o.Path, header: o.Header, handler: o.Handler, connect: o.Dial, log: o.Log,
		tls: func() (*tls.Config, error) { return o.TLS, nil }, report: func(_ string, err error) { o.Report(err) },
		http2: limits, maxHeaderBytes: uplinkHeaderBytes, handshake: uplinkHandshake,
		pause: func(int) time.Duration { return rand.N(o.Pause) },
	}
	k.keep(ctx, o.Server)
}
