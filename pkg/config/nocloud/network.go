package nocloud

import (
	"net/netip"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// macKeys ends a message that asks for a card's MAC address.
const macKeys = ", as match.macaddress, or in version 1 as mac_address"

// network is what both versions of network-config say.
type network struct {
	*translator
	links               []*link
	nameservers, search []value
}

// kind is that of a link. Those of bonds and bridges are Cairn's keys for their members.
type kind string

const (
	card   kind = "card"
	radio  kind = "radio"
	bond   kind = "bond"
	bridge kind = "bridge"
	vlan   kind = "vlan"
)

// link is one network interface.
type link struct {
	id                   value // its name in the file
	kind                 kind
	mac, driver, pattern value   // select a card
	members              []value // of a bond or bridge; of a VLAN, its parent
	bondMode, vlanID     value
	dhcp4, dhcp6         bool
	mtu                  value
	addresses            []value
	routes               []route

	name string // of its entry in cairn.network.interfaces
}

// route is a route. That of a gateway has the destination anywhere.
type route struct{ to, via, metric value }

const anywhere = "default"

// others is Cairn's name for all cards without an entry.
const others = "*"

// maxLinks is the limit of cairn.network.interfaces.
const maxLinks = 1000

func (t *translator) networkConfig(o object) {
	if inner := o.take("network"); inner.given() {
		t.finish(o)
		o = t.object(inner)
	}
	n := &network{translator: t}
	switch version := o.take("version"); {
	case value{Node: child(o.Node, "config")}.text() == "disabled":
		return
	case version.text() == "1":
		n.version1(o)
	case version.text() == "2":
		n.version2(o)
	case version.given() || len(o.Content) > 0:
		t.refuse(first(version, o.value), "network-config needs version: 1 or version: 2")
	}
	if len(n.links) > maxLinks {
		t.refuse(o.value, "has more than 1000 interfaces")
		return
	}
	n.write()
}

func (n *network) write() {
	for _, l := range n.links {
		l.name = l.id.text()
		if l.kind == card {
			n.nameCard(l)
		}
	}
	used := map[string]bool{} // the ids of members and parents
	for _, l := range n.links {
		for _, member := range l.members {
			used[member.text()] = true
		}
		if l.kind == vlan {
			l.name = n.nameOf(l.members[0]) + "." + l.vlanID.text()
		}
	}
	wired := slices.ContainsFunc(n.links, func(l *link) bool { return l.kind != radio })
	written := false
	for _, l := range n.links {
		entry := n.entry(l)
		switch {
		case l.kind == radio && len(l.addresses)+len(l.routes) == 0 && !l.mtu.given(): // it uses DHCP without an entry
			continue
		case l.kind == radio:
			l.name = "wlan0"
			if !wired { // an entry would switch the cable off
				put(n.out, scalar("true", l.id.Line), "cairn", "network", "interfaces", others, "dhcp")
			}
		case !l.dhcp4 && !l.dhcp6 && len(l.addresses) == 0 && !used[l.id.text()]:
			n.warn(l.id, "ignored: it has neither DHCP nor an address")
			continue
		}
		put(n.out, entry, "cairn", "network", "interfaces", l.name)
		written = true
	}
	if wired && !written {
		n.refuse(n.links[0].id, "no wired interface has DHCP or an address, and Cairn would use DHCP on all; give one an address")
	}
	extend(n.out, distinct(n.nameservers), "cairn", "network", "nameservers")
	extend(n.out, distinct(n.search), "cairn", "network", "search")
}

// nameCard chooses the name of a card's entry. Cairn keeps the kernel's names, so one of udev, such as enp1s0, would match no card.
func (n *network) nameCard(l *link) {
	wanted := first(l.pattern, l.id)
	name := wanted.text()
	if digits, ok := strings.CutPrefix(name, "enx"); ok && len(digits) == 12 && !l.mac.given() {
		l.mac = wanted.with(digits[:4] + "." + digits[4:8] + "." + digits[8:])
	}
	if l.mac.given() || l.driver.given() { // the name is free, within Linux's limit
		l.name = strings.ReplaceAll(l.name[:min(len(l.name), 15)], ".", "-")
		return
	}
	isPattern := strings.ContainsAny(name, "*?[")
	matchesAll := slices.ContainsFunc([]string{"eth0", "enp1s0", "ens3"}, func(usual string) bool {
		ok, _ := path.Match(name, usual) // a wrong pattern matches nothing
		return ok && isPattern
	})
	onlyCard := !slices.ContainsFunc(n.links, func(other *link) bool { return other != l && other.kind == card })
	switch {
	case !isPattern && !strings.HasPrefix(name, "en"):
		l.name = name
	case matchesAll && len(l.addresses) == 0 && (l.dhcp4 || l.dhcp6):
		l.name = others
	case onlyCard:
		l.name = "eth0"
		n.warn(wanted, "Cairn keeps the kernel's names, so this is taken as eth0; on a machine with several cards, give the MAC address"+macKeys)
	default:
		n.refuse(wanted, "Cairn keeps the kernel's names, such as eth0, and cannot tell which card this is; give its MAC address"+macKeys)
	}
}

func (n *network) nameOf(id value) string {
	if i := slices.IndexFunc(n.links, func(l *link) bool { return l.id.text() == id.text() }); i >= 0 {
		return n.links[i].name
	}
	return id.text()
}

// entry returns l as an entry of cairn.network.interfaces.
func (n *network) entry(l *link) *yaml.Node {
	out := mapping(l.id.Line)
	putGiven(out, l.mac, "mac")
	if !l.mac.given() {
		putGiven(out, l.driver, "driver")
	}
	if l.kind == bond || l.kind == bridge {
		for _, member := range l.members {
			extend(out, []value{member.with(n.nameOf(member))}, string(l.kind))
		}
	}
	putGiven(out, l.bondMode, "bond_mode")
	putGiven(out, l.mtu, "mtu")
	extend(out, l.addresses, "addresses")
	switch { // Cairn has one switch for both families
	case l.dhcp4, l.dhcp6 && !l.hasAddress(true):
		put(out, scalar("true", l.id.Line), "dhcp")
	case l.dhcp6:
		n.warn(l.id, "beside a fixed IPv4 address Cairn asks no DHCPv6 server; IPv6 configures itself from the routers")
	}
	l.putRoutes(out)
	return out
}

// putRoutes makes one default route the gateway, that of IPv4 if there is one.
func (l *link) putRoutes(out *yaml.Node) {
	gateway := -1
	for _, v4 := range []bool{false, true} {
		if i := slices.IndexFunc(l.routes, func(r route) bool { return r.isDefault() && !r.metric.given() && is4(r.via) == v4 }); i >= 0 && l.hasAddress(v4) {
			gateway = i
		}
	}
	for i, r := range l.routes {
		switch {
		case i == gateway:
			put(out, r.via.Node, "gateway")
			continue
		case r.isDefault() && is4(r.via):
			r.to = r.to.with("0.0.0.0/0")
		case r.isDefault():
			r.to = r.to.with("::/0")
		}
		one := mapping(r.to.Line)
		put(one, r.to.Node, "to")
		put(one, r.via.Node, "via")
		putGiven(one, r.metric, "metric")
		extend(out, []value{{Node: one}}, "routes")
	}
}

func (n *network) addRoute(l *link, at value, r route) {
	if !r.to.given() || !r.via.given() {
		n.refuse(at, "a route needs a destination and a gateway")
		return
	}
	if host, err := netip.ParseAddr(r.to.text()); err == nil {
		r.to = r.to.with(netip.PrefixFrom(host, host.BitLen()).String())
	}
	l.routes = append(l.routes, r)
}

func (l *link) addGateway(via value) {
	if via.given() {
		l.routes = append(l.routes, route{to: via.with(anywhere), via: via})
	}
}

func (r route) isDefault() bool {
	return r.to.text() == anywhere || strings.HasSuffix(r.to.text(), "/0")
}

func (l *link) hasAddress(v4 bool) bool {
	return slices.ContainsFunc(l.addresses, func(a value) bool { return is4(a) == v4 })
}

func is4(address value) bool { return !strings.Contains(address.text(), ":") }

// add adds a link that has all that its kind needs.
func (n *network) add(l *link, at value) {
	switch {
	case l.id.text() == "":
		n.refuse(at, "needs a name")
	case l.kind == vlan && (len(l.members) != 1 || !l.vlanID.given()):
		n.refuse(at, "a VLAN needs its ID and its link")
	case (l.kind == bond || l.kind == bridge) && len(l.members) == 0:
		n.refuse(at, "needs interfaces")
	default:
		n.links = append(n.links, l)
	}
}

// parameters takes the mode of a bond, which has one of the keys. Linux's default is not Cairn's.
func (n *network) parameters(l *link, o object, keys ...string) {
	if l.kind == bond {
		l.bondMode = o.with("balance-rr")
		for _, key := range keys {
			l.bondMode = first(o.take(key), l.bondMode)
		}
	}
	for _, e := range o.entries() {
		if strings.HasSuffix(e.key.text(), "stp") && !e.value.off() {
			n.refuse(e.key, "Cairn's bridges have no spanning tree, so a loop would flood the network; delete the key")
		} else {
			n.warn(e.key, "ignored: Cairn sets the parameters of bonds and bridges itself")
		}
	}
}
