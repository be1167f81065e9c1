package tunnel

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// ErrRefused says that a server has answered, and gives no tunnel or link. What it refuses follows the text.
var ErrRefused = errors.New("the server gives no")

// keeper is the machine's end of tunnels or of links. It keeps one connection to each server, and serves HTTP/2 on it.
type keeper struct {
	kind      string // "tunnel" or "management connection", for messages
	path      string
	addresses string // the value of addressesHeader
	handler   http.Handler
	servers   func() []string
	tls       func() (*tls.Config, error)
	dialer    net.Dialer
	log       *slog.Logger
	// report is told nil when the connection to a server is up, and otherwise why it is not.
	report func(server string, err error)

	ping                  time.Duration // how long a connection may be silent
	firstRetry, lastRetry time.Duration // the shortest and the longest pause between two attempts
	refresh               time.Duration // how often servers is called
}

// run keeps the connections until ctx ends.
func (k *keeper) run(ctx context.Context) {
	kept := map[string]context.CancelFunc{}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		want := k.servers()
		for server, stop := range kept {
			if !slices.Contains(want, server) {
				stop()
				delete(kept, server)
			}
		}
		for _, server := range want {
			if kept[server] == nil {
				own, stop := context.WithCancel(ctx)
				kept[server] = stop
				running.Go(func() { k.keep(own, server) })
			}
		}
		pause := k.refresh
		if len(want) == 0 { // the machine is about to join
			pause = k.firstRetry
		}
		if retry.Pause(ctx, pause) != nil {
			return
		}
	}
}

// keep keeps the connection to one server until ctx ends.
func (k *keeper) keep(ctx context.Context, server string) {
	log := k.log.With("server", server)
	said := ""
	for pause := k.firstRetry; ; pause = min(2*pause, k.lastRetry) {
		conn, err := k.dial(ctx, server)
		k.report(server, err)
		if err == nil {
			log.Info(k.kind + " is up")
			begin := time.Now()
			k.serve(ctx, conn)
			k.report(server, errors.New("the connection was lost"))
			if ctx.Err() == nil {
				log.Warn(k.kind+" lost", "after", time.Since(begin).Round(time.Second))
			}
			said, pause = "", k.firstRetry
		} else if err.Error() != said && ctx.Err() == nil {
			said = err.Error()
			log.Warn(k.kind+" failed, trying again", "error", err)
		}
		// Nodes that lost a server together do not come back together.
		if retry.Pause(ctx, pause/2+rand.N(pause/2)) != nil {
			return
		}
	}
}

// dial connects to a server and asks it to change roles on the connection.
func (k *keeper) dial(ctx context.Context, server string) (net.Conn, error) {
	config, err := k.tls()
	if err != nil {
		return nil, fmt.Errorf("load certificates: %w", err)
	}
	config = config.Clone()
	config.NextProtos = []string{"http/1.1"} // HTTP/2 has no upgrade
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	conn, err := (&tls.Dialer{NetDialer: &k.dialer, Config: config}).DialContext(ctx, "tcp", server)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	err = k.request(conn, server)
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func (k *keeper) request(conn net.Conn, server string) error {
	if _, err := fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: %s\r\n%s: %s\r\n\r\n",
		k.path, server, upgrade, addressesHeader, k.addresses); err != nil {
		return fmt.Errorf("ask for a %s: %w", k.kind, err)
	}
	answer, err := http.ReadResponse(bufio.NewReader(io.LimitReader(byteReader{conn}, http.DefaultMaxHeaderBytes)), nil)
	if err != nil {
		return fmt.Errorf("read the answer to the request for a %s: %w", k.kind, err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusSwitchingProtocols {
		text, _ := io.ReadAll(io.LimitReader(answer.Body, 256)) // only explains the status
		return fmt.Errorf("%w %s: %s: %s", ErrRefused, k.kind, answer.Status, strings.TrimSpace(string(text)))
	}
	return nil
}

// byteReader reads one byte at a time, so that what follows an answer stays in the connection.
type byteReader struct{ r io.Reader }

func (b byteReader) Read(p []byte) (int, error) { return b.r.Read(p[:min(1, len(p))]) }

// serve answers the server's requests until the connection breaks or ctx ends.
func (k *keeper) serve(ctx context.Context, conn net.Conn) {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	s := &http.Server{
		Handler: k.handler, Protocols: http2Only(), HTTP2: http2Config(k.ping),
		ErrorLog: slog.NewLogLogger(k.log.Handler(), slog.LevelDebug),
	}
	_ = s.Serve(&single{Conn: conn, closed: make(chan struct{})}) // always says that the connection is closed
}

// single is a connection, and the listener that accepts it and no other.
type single struct {
	net.Conn
	accepted bool
	once     sync.Once
	closed   chan struct{}
}

func (s *single) Accept() (net.Conn, error) {
	if !s.accepted {
		s.accepted = true
		return s, nil
	}
	<-s.closed
	return nil, net.ErrClosed
}

func (s *single) Addr() net.Addr { return s.LocalAddr() }

func (s *single) Close() error {
	s.once.Do(func() { close(s.closed) })
	return s.Conn.Close()
}
