// Package traffic makes and answers network load for benchmarks: short connections, long streams, and DNS queries. The program trafficpod
// runs it in a pod.
package traffic

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sync/errgroup"
)

// The ports of trafficpod.
const (
	// StreamPort takes a number as eight bytes, and answers with that many.
	StreamPort = 8080
	// ControlPort answers a POST of a Load in JSON with its rate. The pod is then the client.
	ControlPort = 8081
	// EchoPort answers each DNS query with one address, and looks nothing up.
	EchoPort = 5353
)

// Kind says what a Load counts.
type Kind string

// The kinds.
const (
	Connections Kind = "connections" // each for a small answer
	Bytes       Kind = "bytes"
	Queries     Kind = "queries"
)

const (
	clients     = 8
	smallAnswer = 200
	largeAnswer = 32 << 20
	// patience bounds one exchange. Reaching it fails the Load, because a lost packet would decide its rate.
	patience = 10 * time.Second
)

// Load is a measurement.
type Load struct {
	Kind    Kind
	Address string   // host:port
	Names   []string // that Queries ask for in turn, each with its last dot
	For     time.Duration
}

// Rate runs l, and returns how many of its Kind have passed in a second.
func (l Load) Rate(ctx context.Context) (float64, error) {
	var count atomic.Int64
	begin, workers := time.Now(), clients
	if l.Kind == Bytes {
		workers = 1
	}
	group, ctx := errgroup.WithContext(ctx)
	for range workers {
		group.Go(func() error {
			once, end, err := l.client(ctx)
			if err != nil {
				return err
			}
			defer end()
			for time.Since(begin) < l.For && ctx.Err() == nil {
				n, err := once()
				if err != nil {
					return fmt.Errorf("%s to %s: %w", l.Kind, l.Address, err)
				}
				count.Add(n)
			}
			return ctx.Err()
		})
	}
	err := group.Wait()
	return float64(count.Load()) / time.Since(begin).Seconds(), err
}

// client returns a function for one exchange, which says how much that counts.
func (l Load) client(ctx context.Context) (once func() (int64, error), end func(), err error) {
	switch l.Kind {
	case Connections:
		return func() (int64, error) { return 1, fetch(ctx, l.Address, smallAnswer) }, func() {}, nil
	case Bytes:
		return func() (int64, error) { return largeAnswer, fetch(ctx, l.Address, largeAnswer) }, func() {}, nil
	}
	conn, err := new(net.Dialer).DialContext(ctx, "udp", l.Address)
	if err != nil {
		return nil, nil, err
	}
	id := 0
	return func() (int64, error) { id++; return 1, ask(conn, uint16(id), l.Names[id%len(l.Names)]) }, func() { conn.Close() }, nil
}

// fetch ends its connection by a reset. Otherwise the ports would run out within seconds.
func fetch(ctx context.Context, address string, size int64) error {
	conn, err := (&net.Dialer{Timeout: patience}).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := errors.Join(conn.(*net.TCPConn).SetLinger(0), conn.SetDeadline(time.Now().Add(patience)), binary.Write(conn, binary.BigEndian, size)); err != nil {
		return err
	}
	buffer := make([]byte, min(size, 256<<10))
	for size > 0 && err == nil {
		var n int
		n, err = conn.Read(buffer)
		size -= int64(n)
	}
	return err
}

// ask returns an error unless the name has an address.
func ask(conn net.Conn, id uint16, name string) error {
	asked, err := dnsmessage.NewName(name)
	if err != nil {
		return err
	}
	m := dnsmessage.Message{Header: dnsmessage.Header{ID: id}, Questions: []dnsmessage.Question{{Name: asked, Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}}}
	packet, err := m.AppendPack(make([]byte, 0, 512))
	if err == nil {
		_, err = conn.Write(packet)
	}
	if err := errors.Join(err, conn.SetReadDeadline(time.Now().Add(patience))); err != nil {
		return err
	}
	n, err := conn.Read(packet[:cap(packet)])
	if err != nil {
		return err
	}
	if err := m.Unpack(packet[:n]); err != nil || m.ID != id || len(m.Answers) == 0 {
		return errors.Join(err, fmt.Errorf("%s has no address: %v", name, m.RCode))
	}
	return nil
}

// ServeStreams answers Connections and Bytes until l fails.
func ServeStreams(l net.Listener) error {
	zeros := make([]byte, 256<<10)
	for {
		conn, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer conn.Close()
			var size int64
			for err := binary.Read(conn, binary.BigEndian, &size); size > 0 && err == nil; size -= int64(len(zeros)) {
				_, err = conn.Write(zeros[:min(size, int64(len(zeros)))])
			}
			_, _ = io.Copy(io.Discard, conn) // until the client's reset
		}()
	}
}

// ServeQueries answers Queries until conn fails.
func ServeQueries(conn net.PacketConn) error {
	for packet := make([]byte, 512); ; {
		n, from, err := conn.ReadFrom(packet)
		if err != nil {
			return err
		}
		var m dnsmessage.Message
		if m.Unpack(packet[:n]) != nil || len(m.Questions) != 1 {
			continue
		}
		m.Response = true
		m.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: m.Questions[0].Name, Class: dnsmessage.ClassINET}, Body: &dnsmessage.AResource{A: [4]byte{192, 0, 2, 1}},
		}}
		if answer, err := m.Pack(); err == nil {
			_, _ = conn.WriteTo(answer, from) // the client notices
		}
	}
}
