package containerd

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cairn-os/cairn/pkg/linux/linger"
)

// streamTimeout is how long the URL of a stream is valid, as in containerd's streaming server.
const streamTimeout = time.Minute

// relayStreams makes the CRI's Exec and Attach return the URL of a relay, which keeps the streaming server's socket open until the client
// has read all output. That server closes too early, and takes neither a listener nor a handler of ours; see package linger.
// A process calls relayStreams once, before containerd registers its services.
func relayStreams(log *slog.Logger) {
	relayed := func(upstream grpc.MethodHandler) grpc.MethodHandler {
		return func(server any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
			response, err := upstream(server, ctx, decode, interceptor)
			if err != nil {
				return nil, err
			}
			switch r := response.(type) {
			case *runtimeapi.ExecResponse:
				r.Url, err = startRelay(log, r.Url)
			case *runtimeapi.AttachResponse:
				r.Url, err = startRelay(log, r.Url)
			}
			return response, err
		}
	}
	wrapCRI("Exec", relayed)
	wrapCRI("Attach", relayed)
}

// startRelay returns a URL that leads to the same stream as address, for one connection.
func startRelay(log *slog.Logger, address string) (string, error) {
	u, err := url.Parse(address)
	if err != nil {
		return "", err
	}
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return "", fmt.Errorf("open the relay of a stream: %w", err)
	}
	server := u.Host
	go func() {
		if err := relay(l, server); err != nil {
			log.Warn("stream of exec or attach not relayed", "error", err)
		}
	}()
	u.Host = l.Addr().String()
	return u.String(), nil
}

// relay copies between the first client of l and the server, until the client closes.
func relay(l net.Listener, server string) error {
	ctx, cancel := context.WithTimeout(context.Background(), streamTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { l.Close() })
	client, err := l.Accept()
	l.Close()
	if err != nil {
		return err
	}
	defer client.Close()
	upstream, err := linger.Dial(ctx, server)
	if err != nil {
		return err
	}
	defer upstream.Close()
	// Each direction fails when the client is gone.
	ended := make(chan struct{}, 2)
	pass := func(to io.Writer, from io.Reader) {
		_, _ = io.Copy(to, from)
		ended <- struct{}{}
	}
	go pass(client, upstream.TCPConn)
	go pass(upstream.TCPConn, client)
	<-ended
	return nil
}
