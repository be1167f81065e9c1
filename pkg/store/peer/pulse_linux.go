package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// ErrNoPulse says that the machine at the other end of a connection acknowledges nothing.
var ErrNoPulse = errors.New("its machine does not answer")

const (
	// A connection counts as silent after so many latencies: two of raft's heartbeats.
	silentLatencies = 3
	// probes is how many bytes are sent then, one for each latency. Any acknowledgement will do, so most may be lost.
	probes = 4
)

// CheckPulse returns ErrNoPulse when the machine at the other end of an accepted connection has lost its power or its network. It
// returns another error when ctx or the connection has ended.
//
// When the connection falls silent, CheckPulse writes a few bytes, which the other side must discard. The kernel there acknowledges
// them also if the process has no processor time or waits for its disk. So a slow peer is not taken for a dead one. Nothing is sent while
// data arrive, or again during the same silence.
func CheckPulse(ctx context.Context, conn net.Conn, latency time.Duration) error {
	silence := silentLatencies * latency
	var probed time.Time
	for {
		h, err := hear(conn)
		if err != nil {
			return err
		}
		pause := silence - time.Since(h.data)
		if pause <= 0 {
			pause = silence
			if h.data.After(probed) {
				probed = time.Now()
				if err := probe(ctx, conn, max(latency, h.roundTrip)); err != nil {
					return err
				}
			}
		}
		if err := retry.Pause(ctx, pause); err != nil {
			return err
		}
	}
}

// probe returns nil once the other kernel has sent anything.
func probe(ctx context.Context, conn net.Conn, interval time.Duration) error {
	begun := time.Now()
	for range probes {
		if _, err := conn.Write([]byte{0}); err != nil {
			return err
		}
		if err := retry.Pause(ctx, interval); err != nil {
			return err
		}
		h, err := hear(conn)
		// The kernel counts in ticks of up to 10 ms, so a prompt answer may seem older than its cause.
		if err != nil || h.acknowledgement.After(begun.Add(-interval/2)) {
			return err
		}
	}
	return ErrNoPulse
}

// heard is when the kernel last got something on a connection. It is right also if this process has had no processor time.
type heard struct {
	data, acknowledgement time.Time
	roundTrip             time.Duration // with four times its variation, as TCP reckons before it sends again (RFC 6298)
}

func hear(conn net.Conn) (heard, error) {
	raw, err := conn.(*tls.Conn).NetConn().(*net.TCPConn).SyscallConn()
	if err != nil {
		return heard{}, err
	}
	var info *unix.TCPInfo
	closed := raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
	if err := errors.Join(closed, err); err != nil {
		return heard{}, err
	}
	ago := func(ms uint32) time.Time { return time.Now().Add(-time.Duration(ms) * time.Millisecond) }
	return heard{ago(info.Last_data_recv), ago(info.Last_ack_recv), time.Duration(info.Rtt+4*info.Rttvar) * time.Microsecond}, nil
}
