// Package discovery finds Cairn's servers and witnesses on the local network, by multicast DNS (RFC 6762) and DNS-SD (RFC 6763). A
// machine looks for them only while it reaches none at the addresses that it knows. Package responder answers.
//
// Anybody on the network can answer, so an answer is only an address to try: the caller's TLS decides who is there. For the same reason
// the package takes the sender of each answer and ignores its records. A stranger could replace the records of a real server, but cannot
// take back that server's packet. An mDNS client with a cache would believe the stranger.
package discovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/net/ipv4"

	"github.com/cairn-os/cairn/pkg/layout"
)

const (
	// Service is the DNS-SD type of servers and witnesses.
	Service = "_cairn._tcp"
	// Port is that of multicast DNS.
	Port = 5353
	// OutsideGroup is the group of the interfaces that lead out of the machine: firewall.Outside.
	OutsideGroup = 88
	// HintFile has a host on each line where the owner says that a server is. It lasts until the next boot: by then the machine has
	// saved the addresses of its servers.
	HintFile = layout.RunDir + "/server-hints"

	// answerTime is how long a query waits for answers.
	answerTime = time.Second
	// maxHosts bounds the result. It is enough for all addresses of a /24, so that a stranger cannot crowd out a server there.
	maxHosts = 256
)

var group = &net.UDPAddr{IP: net.IPv4(224, 0, 0, 251), Port: Port}

// Find returns host:port for each host that the owner has named, and for each that answers as a server or witness of any cluster. It
// takes a second, and sends one packet on each network. It finds only IPv4 addresses.
func Find(ctx context.Context, port int) []string {
	hints, _ := os.ReadFile(HintFile) // there are none, usually
	hosts := strings.Fields(string(hints))
	for _, a := range ask(ctx, Service+".local.", dnsmessage.TypePTR) {
		hosts = append(hosts, a.String())
	}
	for i, host := range hosts {
		hosts[i] = layout.Address(host, port)
	}
	return hosts
}

// IsLocalName reports whether a host is of the form NAME.local, for which multicast DNS is in charge.
func IsLocalName(host string) bool {
	name, found := strings.CutSuffix(strings.ToLower(host), ".local")
	return found && !strings.Contains(name, ".")
}

// Dial is d.DialContext for TCP, and also knows NAME.local.
func Dial(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
	if host, port, err := net.SplitHostPort(address); err == nil && IsLocalName(host) {
		if found := ask(ctx, host+".", dnsmessage.TypeA); len(found) > 0 {
			address = net.JoinHostPort(found[0].String(), port)
		}
	}
	return d.DialContext(ctx, "tcp", address)
}

// Link is a network interface that leads out of the machine.
type Link struct {
	net.Interface
	Networks []netip.Prefix // its addresses, with the lengths of their networks
}

// Links returns the links that Cairn manages and that can carry multicast, if they have an address.
func Links() ([]Link, error) {
	all, err := net.Interfaces()
	var links []Link
	for _, i := range all {
		group, _ := os.ReadFile("/sys/class/net/" + i.Name + "/netdev_group")
		if usable := net.FlagUp | net.FlagMulticast; i.Flags&usable != usable || string(group) != fmt.Sprintln(OutsideGroup) {
			continue
		}
		link := Link{Interface: i}
		addresses, addressErr := i.Addrs()
		for _, a := range addresses {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				link.Networks = append(link.Networks, p)
			}
		}
		if err = errors.Join(err, addressErr); len(link.Networks) > 0 {
			links = append(links, link)
		}
	}
	return links, err
}

// ask sends a one-shot query (RFC 6762, section 5.1) on all links, and returns who has answered it, in random order. A link that fails
// has no answers.
func ask(ctx context.Context, name string, kind dnsmessage.Type) []netip.Addr {
	question, err := dnsmessage.NewName(name)
	if err != nil {
		return nil
	}
	query := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: uint16(rand.Uint32())},
		Questions: []dnsmessage.Question{{Name: question, Type: kind, Class: dnsmessage.ClassINET}},
	}
	packet, err := query.Pack()
	if err != nil {
		return nil
	}
	conn, err := net.ListenUDP("udp4", nil)
	if err != nil {
		return nil
	}
	defer conn.Close()
	links, _ := Links()
	multicast, sent := ipv4.NewPacketConn(conn), false
	for _, link := range links {
		if multicast.SetMulticastInterface(&link.Interface) == nil {
			_, err := conn.WriteToUDP(packet, group)
			sent = sent || err == nil
		}
	}
	if !sent {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return senders(conn, query.ID, links)
}

// senders reads answers until conn is closed.
func senders(conn *net.UDPConn, id uint16, links []Link) []netip.Addr {
	found := map[netip.Addr]bool{}
	packet := make([]byte, 512) // the header is enough
	for len(found) < 1<<16 {
		n, from, err := conn.ReadFromUDPAddrPort(packet)
		if err != nil {
			break
		}
		header, err := new(dnsmessage.Parser).Start(packet[:n])
		answers := err == nil && header.Response && header.ID == id
		if sender := from.Addr().Unmap(); answers && IsNeighbour(sender, links) {
			found[sender] = true
		}
	}
	all := slices.Collect(maps.Keys(found))
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(len(all), maxHosts)]
}

// IsNeighbour reports whether an address is another machine's on one of the links.
func IsNeighbour(a netip.Addr, links []Link) (near bool) {
	for _, link := range links {
		for _, network := range link.Networks {
			if network.Addr() == a {
				return false
			}
			near = near || network.Contains(a)
		}
	}
	return near
}
