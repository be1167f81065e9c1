package peer_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/store/peertest"
	"github.com/cairn-os/cairn/pkg/store/peer"
)

const pulseLatency = 50 * time.Millisecond

// checkedConnection returns the dialer's end of a connection whose other end checks the pulse, and the result of that.
func checkedConnection(t *testing.T) (net.Conn, <-chan error) {
	t.Helper()
	ca := newCA(t)
	dialer, _ := start(t, 1, issue(t, ca))
	n, err := peer.Listen(t.Context(), peer.Config{ID: 2, Listen: "127.0.0.1:0", Credentials: issue(t, ca)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	result := make(chan error, 1)
	n.Handle(protocol, func(ctx context.Context, _ uint64, conn net.Conn) { result <- peer.CheckPulse(ctx, conn, pulseLatency) })
	n.Start()
	conn, _, err := dialer.DialAddress(t.Context(), n.Addr().String(), protocol)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn, result
}

func TestPulseOfADeadMachine(t *testing.T) {
	conn, result := checkedConnection(t)
	raw, err := conn.(*tls.Conn).NetConn().(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if closed := raw.Control(func(fd uintptr) { err = peertest.Deafen(int(fd)) }); closed != nil || err != nil {
		t.Fatal(closed, err)
	}
	select {
	case err := <-result:
		if !errors.Is(err, peer.ErrNoPulse) {
			t.Errorf("CheckPulse() = %v; want ErrNoPulse", err)
		}
	case <-time.After(patience):
		t.Error("CheckPulse() does not return")
	}
}

// A process that has no processor time, or waits for its disk, neither reads nor writes.
func TestPulseOfAStalledProcess(t *testing.T) {
	conn, result := checkedConnection(t)
	const silences = 2
	for range silences {
		if _, err := conn.Write([]byte("heartbeat")); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-result:
			t.Fatalf("CheckPulse() = %v; want it to go on", err)
		case <-time.After(20 * pulseLatency):
		}
	}
	var probes int
	for conn.SetReadDeadline(time.Now().Add(pulseLatency)) == nil {
		n, err := conn.Read(make([]byte, 100))
		if probes += n; err != nil {
			break
		}
	}
	if probes < 1 || probes > 2*silences {
		t.Errorf("%d probes in %d silences; want about one in each", probes, silences)
	}
}
