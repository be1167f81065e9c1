package tunnel

import (
	"bufio"
	"bytes"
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
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// ErrRefused says that a server has answered, and gives no tunnel or link. What it refuses follows the text.
var ErrRefused = errors.New("the server gives no")

// RefusedError is an ErrRefused with the server's answer.
type RefusedError struct {
	Code int    // the HTTP status code
	Text string // what the server says, as one short line
	kind string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("%v %s: %d %s: %s", ErrRefused, e.kind, e.Code, http.StatusText(e.Code), e.Text)
}

func (e *RefusedError) Unwrap() error { return ErrRefused }

// maxAnswerBytes bounds the answer to a request that changes what a connection carries.
const maxAnswerBytes = 16 << 10

// keeper is the machine's end of tunnels or of links. It keeps one connection to each server, and serves HTTP/2 on it.
type keeper struct {
	kind    string // such as "tunnel", for messages
	path    string
	header  http.Header // of the request for a connection
	handler http.Handler
	servers func() []string
	tls     func() (*tls.Config, error)
	connect func(ctx context.Context, network, address string) (net.Conn, error)
	log     *slog.Logger
	// report is told nil when the connection to a server is up, and otherwise why it is not.
	report func(server string, err error)

	http2          *http.HTTP2Config
	maxHeaderBytes int           // of the server's requests; 0 is net/http's default
	handshake      time.Duration // how long an attempt may take
	// pause returns the time until the next attempt, after that many pauses since the last connection.
	pause   func(pauses int) time.Duration
	refresh time.Duration // how often servers is called
}

// backoff returns pauses that double from first to last. They are random, so that nodes that lost a server together do not come back
// together.
func backoff(first, last time.Duration) func(int) time.Duration {
	return func(pauses int) time.Duration {
		longest := min(first<<min(pauses, 16), last)
		return longest/2 + rand.N(longest/2)
	}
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
			pause = k.pause(0)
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
	for pauses := 0; ; pauses++ {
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
			said, pauses = "", 0
		} else if err.Error() != said && ctx.Err() == nil {
			said = err.Error()
			log.Warn(k.kind+" failed, trying again", "error", err)
		}
		if retry.Pause(ctx, k.pause(pauses)) != nil {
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
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(server) // connect refuses a wrong address
	}
	ctx, cancel := context.WithTimeout(ctx, k.handshake)
	defer cancel()
	tcp, err := k.connect(ctx, "tcp", server)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(tcp, config)
	stop := context.AfterFunc(ctx, func() { tcp.Close() })
	if err = conn.Handshake(); err == nil {
		err = k.request(conn, server)
	}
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
	var text bytes.Buffer
	fmt.Fprintf(&text, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: %s\r\n", k.path, server, upgrade)
	_ = k.header.Write(&text) // a buffer takes all
	text.WriteString("\r\n")
	if _, err := text.WriteTo(conn); err != nil {
		return fmt.Errorf("ask for a %s: %w", k.kind, err)
	}
	answer, err := ReadAnswer(conn, nil)
	if err != nil {
		return fmt.Errorf("read the answer to the request for a %s: %w", k.kind, err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusSwitchingProtocols {
		text, _ := io.ReadAll(io.LimitReader(answer.Body, 256)) // only explains the status
		return &RefusedError{Code: answer.StatusCode, Text: problem.Printable(string(text)), kind: k.kind}
	}
	return nil
}

// ReadAnswer reads the answer to a request for an upgrade, or to a CONNECT. What follows its head stays in conn. r is nil for a GET.
func ReadAnswer(conn io.Reader, r *http.Request) (*http.Response, error) {
	return http.ReadResponse(bufio.NewReader(io.LimitReader(byteReader{conn}, maxAnswerBytes)), r)
}

// byteReader reads one byte at a time, so that what follows an answer stays in the connection.
type byteReader struct{ r io.Reader }

func (b byteReader) Read(p []byte) (int, error) { return b.r.Read(p[:min(1, len(p))]) }

// serve answers the server's requests until the connection breaks or ctx ends.
func (k *keeper) serve(ctx context.Context, conn net.Conn) {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	s := &http.Server{
		Handler: k.handler, Protocols: http2Only(), HTTP2: k.http2, MaxHeaderBytes: k.maxHeaderBytes,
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
