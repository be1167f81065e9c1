// Package ping asks addresses for an ICMP echo. It needs CAP_NET_RAW.
package ping

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

// family is ICMP or ICMPv6.
type family struct {
	has            func(netip.Addr) bool
	network        string
	request, reply icmp.Type
}

var families = []family{
	{netip.Addr.Is4, "ip4:icmp", ipv4.ICMPTypeEcho, ipv4.ICMPTypeEchoReply},
	{netip.Addr.Is6, "ip6:ipv6-icmp", ipv6.ICMPTypeEchoRequest, ipv6.ICMPTypeEchoReply},
}

// All returns those of the distinct addresses that answer. It waits at most for wait for each family. An address without a route is no error.
func All(ctx context.Context, addresses []netip.Addr, wait time.Duration) (map[netip.Addr]bool, error) {
	answered := map[netip.Addr]bool{}
	for _, f := range families {
		if own := slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool { return !f.has(a) }); len(own) > 0 {
			if err := f.ask(ctx, own, wait, answered); err != nil {
				return nil, fmt.Errorf("ping: %w", err)
			}
		}
	}
	return answered, nil
}

func (f family) ask(ctx context.Context, addresses []netip.Addr, wait time.Duration, answered map[netip.Addr]bool) error {
	conn, err := net.ListenPacket(f.network, "")
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	mark := []byte(rand.Text()) // the socket also gets the answers to other programs
	request, err := (&icmp.Message{Type: f.request, Body: &icmp.Echo{Data: mark}}).Marshal(nil)
	if err != nil {
		return err
	}
	go func() { // meanwhile the answers are read, which would fill the socket's buffer
		for _, a := range addresses {
			_, _ = conn.WriteTo(request, &net.IPAddr{IP: a.AsSlice()}) // then it does not answer
		}
	}()
	packet := make([]byte, 256)
	for left := len(addresses); left > 0; {
		n, from, err := conn.ReadFrom(packet)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		m, err := icmp.ParseMessage(f.reply.Protocol(), packet[:n])
		if err != nil || m.Type != f.reply || !bytes.HasSuffix(packet[:n], mark) {
			continue
		}
		if a, err := netip.ParseAddr(from.String()); err == nil && !answered[a] {
			answered[a] = true
			left--
		}
	}
	return nil
}
