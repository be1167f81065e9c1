package nocloud

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// version1 reads cloud-init's own format, which Proxmox writes.
func (n *network) version1(o object) {
	var routes []object
	for _, v := range o.take("config").list() {
		e := n.object(v)
		switch typ := e.take("type"); typ.text() {
		case "physical":
			n.link1(e, &link{kind: card, mac: e.take("mac_address")})
		case "bond":
			n.link1(e, &link{kind: bond, members: e.take("bond_interfaces").list()})
		case "bridge":
			n.link1(e, &link{kind: bridge, members: e.take("bridge_interfaces").list()})
		case "vlan":
			n.link1(e, &link{kind: vlan, members: e.take("vlan_link").list(), vlanID: e.take("vlan_id")})
		case "nameserver":
			n.nameservers = append(n.nameservers, e.take("address").list()...)
			n.search = append(n.search, e.take("search").list()...)
			n.ignore(e, "all interfaces share the name servers", "interface")
			n.finish(e)
		case "route":
			routes = append(routes, e)
		case "loopback":
		default:
			n.refuse(first(typ, e.value), "the type must be physical, bond, bridge, vlan, nameserver or route")
		}
	}
	for _, e := range routes {
		via, _ := netip.ParseAddr(value{Node: child(e.Node, "gateway")}.text()) // no network contains a wrong one
		i := slices.IndexFunc(n.links, func(l *link) bool { return l.reaches(via) })
		if i < 0 {
			n.refuse(e.value, "no fixed address is in the network of its gateway; put the route below the subnet that reaches it")
			continue
		}
		n.route1(n.links[i], e)
	}
	n.finish(o)
}

func (l *link) reaches(a netip.Addr) bool {
	return slices.ContainsFunc(l.addresses, func(own value) bool {
		p, err := netip.ParsePrefix(own.text())
		return err == nil && p.Contains(a)
	})
}

func (n *network) link1(o object, l *link) {
	l.id, l.mtu = o.take("name"), o.take("mtu")
	if l.kind == bond || l.kind == bridge {
		n.parameters(l, n.object(first(o.take("params"), value{mapping(o.Line), o.path})), "bond-mode", "bond_mode", "mode")
	}
	for _, v := range o.take("subnets").list() {
		n.subnet(l, n.object(v))
	}
	o.take("id")
	n.ignore(o, notSet, "mac_address", "accept-ra", "wakeonlan", "keep_configuration")
	n.finish(o)
	n.add(l, o.value)
}

func (n *network) subnet(l *link, o object) {
	switch typ := o.take("type"); typ.text() {
	case "dhcp", "dhcp4":
		l.dhcp4 = true
	case "dhcp6", "ipv6_dhcpv6-stateful", "ipv6_dhcpv6-stateless":
		l.dhcp6 = true
	case "ipv6_slaac": // IPv6 configures itself on each interface that has an entry
		l.dhcp6 = l.dhcp6 || len(l.addresses) == 0
	case "static", "static6":
		if address := n.withPrefix(o.take("address"), o); address.given() {
			l.addresses = append(l.addresses, address)
		} else {
			n.refuse(o.value, "needs an address")
		}
	case "manual":
	default:
		n.refuse(first(typ, o.value), "the type must be dhcp4, dhcp6, static, static6, ipv6_slaac or manual")
		return
	}
	l.addGateway(o.take("gateway"))
	n.nameservers = append(n.nameservers, o.take("dns_nameservers").list()...)
	n.search = append(n.search, o.take("dns_search").list()...)
	for _, v := range o.take("routes").list() {
		n.route1(l, n.object(v))
	}
	if control := o.take("control"); control.text() == "manual" {
		n.refuse(control, "Cairn would bring this interface up at once; delete the key or the subnet")
	}
	n.ignore(o, notSet, "broadcast", "metric")
	n.finish(o)
}

func (n *network) route1(l *link, o object) {
	to := n.withPrefix(first(o.take("destination"), o.take("network")), o)
	n.addRoute(l, o.value, route{to: to, via: o.take("gateway"), metric: o.take("metric")})
	n.finish(o)
}

// withPrefix adds the netmask or the prefix length in o to an address that has none.
func (n *network) withPrefix(address value, o object) value {
	mask := first(o.take("netmask"), o.take("prefix"))
	if !mask.given() || address.text() == "" || strings.Contains(address.text(), "/") {
		return address
	}
	length := mask.text()
	if a, err := netip.ParseAddr(length); err == nil {
		ones, bits := net.IPMask(a.AsSlice()).Size()
		if bits == 0 {
			n.refuse(mask, "must be a netmask such as 255.255.255.0")
		}
		length = strconv.Itoa(ones)
	}
	return address.with(address.text() + "/" + length)
}
