package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"time"
)

// drainLimit is how long the second direction of a bridge may continue after the first has ended. The store's connections end both
// soon after each other. Without a limit, an end that does not would keep two connections for ever.
const drainLimit = time.Minute

// Bridge copies between two connections in both directions until both have ended, and closes them. If one direction ends, the
// other continues, so the answer to the last request arrives. An error, such as a reset, or the end of ctx ends both at once.
// Bridge returns the first error, or ctx's.
func Bridge(ctx context.Context, a, b net.Conn) error { return bridge(ctx, a, b, drainLimit) }

func bridge(ctx context.Context, a, b net.Conn, drain time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ended := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(ended)
		Abort(a)
		Abort(b)
	})
	done := make(chan error, 2)
	go func() { done <- carry(b, a) }()
	go func() { done <- carry(a, b) }()

	first := <-done
	if first != nil {
		cancel(first)
	}
	overdue := time.AfterFunc(drain, func() { cancel(errDrain) })
	second := <-done
	overdue.Stop()
	if second != nil {
		cancel(second)
	}
	if !stop() {
		<-ended
	}
	// After an orderly end, both sides know already.
	_, _ = a.Close(), b.Close()
	return context.Cause(ctx)
}

var errDrain = errors.New("the other direction did not end")

// carry copies until src ends, and then ends dst.
func carry(dst, src net.Conn) error {
	// Uses splice(2) where both are sockets.
	if _, err := io.Copy(dst, src); err != nil {
		return err
	}
	if half, ok := dst.(interface{ CloseWrite() error }); ok {
		return ignoreGone(half.CloseWrite())
	}
	return ignoreGone(dst.Close())
}

// ignoreGone drops the error of ending a connection that the other side has already closed.
func ignoreGone(err error) error {
	var op *net.OpError
	if errors.Is(err, net.ErrClosed) || errors.As(err, &op) {
		return nil
	}
	return err
}

// Abort resets a connection under its TLS, if any. Go's TLS takes an end without the closing alert for an orderly one, so only a
// reset tells the other side that something is missing. A peer that takes no bytes cannot delay it.
func Abort(c net.Conn) {
	if t, ok := c.(interface{ NetConn() net.Conn }); ok {
		c = t.NetConn()
	}
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.SetLinger(0)
	}
	_ = c.Close()
}
