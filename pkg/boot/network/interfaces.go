package network

import (
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

// Interfaces returns the state of the managed interfaces and their gateways. A call has the kernel ask the gateways that it has not
// heard from lately, and a later call sees their answers. These packets stay in the local network.
func (n *Network) Interfaces() status.Interfaces {
	var all status.Interfaces
	for _, m := range n.snapshot() {
		link := status.Interface{Name: m.name, WiFi: m.name == Radio, Carrier: m.carrier}
		if m.carrier {
			if gateway := defaultGateway(m.index); gateway != nil {
				link.Gateway, link.GatewayAnswers = gateway.String(), neighbourAnswers(m.index, gateway)
			}
		}
		all = append(all, link)
	}
	return all
}

// defaultGateway returns the gateway of a link's first default route, that of IPv4 before that of IPv6. It returns nil if there is none.
func defaultGateway(index int) net.IP {
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		routes, _ := netlink.RouteListFiltered(family, &netlink.Route{LinkIndex: index}, netlink.RT_FILTER_OIF|netlink.RT_FILTER_DST) // none if the link is gone
		for _, r := range routes {
			if r.Gw != nil {
				return r.Gw
			}
		}
	}
	return nil
}

// neighbourAnswers reports whether the kernel holds ip to be reachable. An entry that nobody uses would stay stale for ever, also
// if its device is gone, so neighbourAnswers has the kernel check it.
func neighbourAnswers(index int, ip net.IP) bool {
	const (
		confirmed   = unix.NUD_REACHABLE | unix.NUD_PERMANENT | unix.NUD_NOARP
		unconfirmed = unix.NUD_STALE | unix.NUD_DELAY | unix.NUD_PROBE
	)
	neighbours, _ := netlink.NeighList(index, netlink.FAMILY_ALL) // none if the link is gone
	state := unix.NUD_NONE
	for _, n := range neighbours {
		pointToPoint := n.IP.Equal(net.IPv4zero) // the one entry of such a link, as of some modems
		if n.IP.Equal(ip) || pointToPoint {
			state |= n.State
		}
	}
	if state&confirmed != 0 {
		return true
	}
	_ = netlink.NeighSet(&netlink.Neigh{LinkIndex: index, IP: ip, Flags: unix.NTF_USE}) // the next call asks again
	return state&unconfirmed != 0
}
