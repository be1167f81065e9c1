package tunnel

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
)

const (
	// answerTimeout bounds one request to a node, connectTimeout all of them for one connection. The apiserver itself would
	// wait for ever.
	answerTimeout  = dialTimeout + 3*time.Second
	connectTimeout = 15 * time.Second
	// attempts is how many tunnels are tried when they break.
	attempts = 3
	// closeCheck is how often a connection is checked for whether the apiserver has left it. Its data may take twice as long
	// to arrive from then on.
	closeCheck = 10 * time.Second
)

// ServerOptions say what a Server needs.
type ServerOptions struct {
	// Socket is the unix socket for the apiserver. Its directory is made if it is missing, and is for this server alone.
	Socket string
	// Node is the name of the node on the same machine; connections to no node in particular go through it.
	Node string
	// Addresses returns the addresses of a node as the cluster recorded them. Without it, nodes are found by name alone. It
	// must not believe what kubelets write themselves. It is called for each connection, also concurrently, so that a node
	// that registers later or moves is found.
	Addresses func(node string) []netip.Addr
	// IsServer reports whether a node may carry connections to pods and Services while the own node has no tunnel. Without it
	// none may. Calls are concurrent.
	IsServer func(node string) bool
	// Heard, if set, is called whenever data arrives from a node. Calls are concurrent.
	Heard func(node string)
	Log   *slog.Logger

	ping, closeCheck time.Duration // pingAfter and closeCheck, shorter in tests
}

// Server joins the apiserver's connections to the nodes' tunnels. Its methods may be called at any time.
type Server struct {
	o ServerOptions

	mu      sync.Mutex
	stopped bool
	tunnels map[string][]*tunnel // by node, the oldest first
	changed chan struct{}        // closed and replaced when a tunnel comes
}

// NewServer makes a server. It serves the apiserver once Run runs.
func NewServer(o ServerOptions) (*Server, error) {
	if !filepath.IsAbs(o.Socket) || o.Log == nil {
		return nil, fmt.Errorf("tunnel: needs a log, and an absolute path for the socket, not %q", o.Socket)
	}
	o.ping, o.closeCheck = cmp.Or(o.ping, pingAfter), cmp.Or(o.closeCheck, closeCheck)
	return &Server{o: o, tunnels: map[string][]*tunnel{}, changed: make(chan struct{})}, nil
}

// Run serves the apiserver's socket until ctx ends, and then ends all tunnels. It may be called once.
func (s *Server) Run(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(s.o.Socket), 0o700); err != nil {
		return err
	}
	l, err := rootsocket.Listen(s.o.Socket)
	if err != nil {
		return fmt.Errorf("serve tunnels: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer s.stop()
	defer cancel()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for {
		conn, err := l.AcceptUnix()
		switch {
		case err == nil:
			running.Go(func() { s.serve(ctx, conn) })
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE):
			_ = retry.Pause(ctx, time.Second) // the apiserver waits in the queue
		default:
			return errors.Join(fmt.Errorf("serve tunnels: %w", err), l.Close())
		}
	}
}

// serve carries one connection of the apiserver.
func (s *Server) serve(ctx context.Context, conn *net.UnixConn) {
	defer conn.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout)) // fails if conn does
	in := bufio.NewReader(conn)
	request, err := http.ReadRequest(in)
	if err != nil {
		return
	}
	_ = conn.SetDeadline(time.Time{})
	if request.Method != http.MethodConnect {
		respond(conn, http.StatusMethodNotAllowed, "only CONNECT is served here")
		return
	}
	st, err := s.connect(ctx, request.Host)
	if err != nil {
		s.o.Log.Debug("connection not made", "target", request.Host, "error", err)
		respond(conn, statusOf(err), err.Error())
		return
	}
	if _, err := io.WriteString(conn, "HTTP/1.1 200 Connection Established\r\n\r\n"); err != nil {
		return
	}
	var copying sync.WaitGroup
	defer copying.Wait()
	defer conn.Close()
	defer cancel()
	copying.Go(func() {
		_, err := io.Copy(st.to, in)
		st.to.CloseWithError(err) // nil is the end, which the node passes on behind all data
	})
	copying.Go(func() { s.awaitLeave(ctx, conn, cancel) })
	_, _ = io.Copy(conn, st.from) // either end may close at any time
}

// awaitLeave ends a connection some time after the apiserver has closed it. While the target takes no data, nobody reads from
// the apiserver's end and would see that: a command that ignores its input would run on after its user left.
func (s *Server) awaitLeave(ctx context.Context, conn *net.UnixConn, end context.CancelFunc) {
	for retry.Pause(ctx, s.o.closeCheck) == nil {
		if hungUp(conn) && retry.Pause(ctx, 2*s.o.closeCheck) == nil {
			end()
		}
	}
}

// hungUp reports whether the other end of a connection is closed, even while data that it sent is still unread.
func hungUp(conn syscall.Conn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return true
	}
	gone := false
	err = raw.Control(func(fd uintptr) {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(fds, 0)
		gone = err == nil && n > 0
	})
	return gone || err != nil
}

// respond refuses a request. The apiserver shows its users the status line and nothing of the body.
func respond(conn net.Conn, status int, text string) {
	text = strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return ' '
		}
		return r
	}, text)
	_, _ = fmt.Fprintf(conn, "HTTP/1.1 %d %s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", status, text) // it may have left
}

// dialError is a node's answer that it cannot reach the target.
type dialError struct{ text string }

func (e *dialError) Error() string { return e.text }

func statusOf(err error) int {
	var answer *dialError
	switch {
	case errors.As(err, &answer):
		return http.StatusBadGateway
	case errors.Is(err, context.DeadlineExceeded):
		return http.StatusGatewayTimeout
	}
	return http.StatusServiceUnavailable
}

// stream is a connection through a tunnel.
type stream struct {
	to   *io.PipeWriter
	from io.Reader
}

// connect opens a stream to address; the end of ctx resets it. A tunnel that breaks meanwhile is replaced by another, as
// nothing was sent yet. The answer of a node is final.
func (s *Server) connect(ctx context.Context, address string) (*stream, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	begin := time.Now()
	var broken []*tunnel
	for range attempts {
		t, chooseErr := s.choose(ctx, host, broken)
		if chooseErr != nil {
			return nil, errors.Join(chooseErr, err)
		}
		st, dialErr := t.dial(ctx, address, min(answerTimeout, connectTimeout-time.Since(begin)))
		var answer *dialError
		if dialErr == nil {
			return st, nil
		} else if errors.As(dialErr, &answer) {
			return nil, fmt.Errorf("by node %s: %w", t.node, dialErr)
		}
		err = fmt.Errorf("tunnel of node %s: %w", t.node, dialErr)
		broken = append(broken, t)
	}
	return nil, err
}

// dial asks the node to connect to address.
func (t *tunnel) dial(ctx context.Context, address string, limit time.Duration) (*stream, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	late := time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	defer late.Stop()
	body, to := io.Pipe()
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Scheme: "http", Host: address}, Host: address, Header: http.Header{}, Body: body}
	response, err := t.client.RoundTrip(request.WithContext(ctx))
	if err != nil {
		cancel(nil)
		return nil, errors.Join(err, context.Cause(ctx))
	}
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(response.Body, 1024)) // what arrives explains enough
		cancel(nil)
		return nil, &dialError{strings.TrimSpace(string(text))}
	}
	// The end of ctx alone does not wake a request that waits until the target reads.
	context.AfterFunc(ctx, func() { response.Body.Close() })
	return &stream{to, response.Body}, nil
}
