package traffic

import (
	"errors"
	"net"
	"testing"
	"time"
)

func TestRate(t *testing.T) {
	streams, streamsErr := net.Listen("tcp", "127.0.0.1:0")
	queries, queriesErr := net.ListenPacket("udp", "127.0.0.1:0")
	if err := errors.Join(streamsErr, queriesErr); err != nil {
		t.Fatal(err)
	}
	go ServeStreams(streams)
	go ServeQueries(queries)
	loads := []Load{
		{Kind: Connections, Address: streams.Addr().String()}, {Kind: Bytes, Address: streams.Addr().String()},
		{Kind: Queries, Address: queries.LocalAddr().String(), Names: []string{"shop.example."}},
	}
	for _, l := range loads {
		l.For = 500 * time.Millisecond
		if rate, err := l.Rate(t.Context()); err != nil || rate <= 0 {
			t.Errorf("Rate of %s = %v, %v; want some", l.Kind, rate, err)
		}
	}
	streams.Close()
	queries.Close()
	for _, l := range loads {
		l.For = time.Minute
		if rate, err := l.Rate(t.Context()); err == nil {
			t.Errorf("Rate of %s without a server = %v; want an error", l.Kind, rate)
		}
	}
}
