package network

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
)

// Interfaces returns the state of the managed interfaces and their gateways. A call has the kernel ask the gateways that it has not
// heard from lately, and a later call sees their answers. These packets stay in the local network. Missing interfaces come last.
func (n *Network) Interfaces() status.Interfaces {
	var all status.Interfaces
	found := n.snapshot()
	for _, m := range found {
		link := status.Interface{Name: m.name, WiFi: m.name == Radio, Carrier: m.carrier}
		if m.carrier {
			if gateway := defaultGateway(m.index); gateway != nil {
				link.Gateway, link.GatewayAnswers = gateway.String(), neighbourAnswers(m.index, gateway)
			}
		}
		all = append(all, link)
	}
	for _, name := range n.missing(found) {
		all = append(all, status.Interface{Name: name, Missing: true})
	}
	return all
}

// missing returns the sorted names of the interfaces that the configuration asks for, and that are not among found.
func (n *Network) missing(found []managed) []string {
	wanted := maps.Clone(n.plans)
	delete(wanted, config.Others) // there need be none
	hasRadio := slices.ContainsFunc(found, func(m managed) bool { return m.name == Radio })
	if n.options.WiFi && !hasRadio {
		wanted[Radio] = defaultPlan
	}
	for _, m := range found {
		delete(wanted, m.entry)
	}
	return slices.Sorted(maps.Keys(wanted))
}

// warnOfMissing logs the missing interfaces beside the cards that the machine has: its console may be all that the owner can see.
func (n *Network) warnOfMissing() {
	missing := n.missing(n.snapshot())
	if len(missing) == 0 {
		return
	}
	var cards []string
	links, _ := netlink.LinkList() // the warning is of use without them
	for _, link := range links {
		if mac, driver := identify(link); driver != "" {
			cards = append(cards, fmt.Sprintf("%s (%s, %s)", link.Attrs().Name, mac, driver))
		}
	}
	n.options.Logger.Warn("configured interfaces not found", "interfaces", strings.Join(missing, " "), "cards", strings.Join(cards, ", "))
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
