package main

import (
	"net"
	"slices"
	"strconv"

	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/layout"
)

// candidates returns the addresses at which members of the store of m's cluster may be: those that it joined by, and the store's
// port on every server that the machine has heard of since. It leaves out the machine's own addresses. Whoever answers must have a
// certificate of the store's CA.
func (f files) candidates(m *membership.Membership) []string {
	all := slices.Clone(m.StorePeers)
	for _, server := range slices.Concat(m.Servers, []string{f.server}, f.balanced()) {
		if host, _, err := net.SplitHostPort(server); err == nil && host != "" {
			all = append(all, layout.Address(host, layout.StorePort))
		}
	}
	return others(all, f.own())
}

// others returns all addresses except own ones and repetitions, in their order.
func others(all, own []string) []string {
	var kept []string
	for _, address := range all {
		host, port, err := net.SplitHostPort(address)
		isOwn := port == strconv.Itoa(layout.StorePort) && slices.Contains(own, host)
		if err != nil || isOwn || slices.Contains(kept, address) {
			continue
		}
		kept = append(kept, address)
	}
	return kept
}

// ownHosts returns the addresses of the machine's interfaces.
func ownHosts() []string {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil // Then the store refuses to be called by itself.
	}
	var hosts []string
	for _, a := range all {
		if ip, ok := a.(*net.IPNet); ok {
			hosts = append(hosts, ip.IP.String())
		}
	}
	return hosts
}

// balanced returns the servers in the node's list. That list is the newest, but another process writes it. If it is missing or
// damaged, balanced returns none.
func (f files) balanced() []string {
	servers, err := balancer.Kept(f.servers())
	if err != nil {
		return nil
	}
	return servers
}
