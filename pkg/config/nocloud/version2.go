package nocloud

import "slices"

const notSet = "Cairn has no such setting"

// version2 reads netplan's format, which Raspberry Pi Imager writes.
func (n *network) version2(o object) {
	o.take("renderer")
	for _, section := range []struct {
		key  string
		kind kind
	}{{"ethernets", card}, {"wifis", radio}, {"bonds", bond}, {"bridges", bridge}, {"vlans", vlan}} {
		links := n.object(o.take(section.key))
		links.take("renderer")
		for _, e := range links.entries() {
			n.link2(n.object(e.value), &link{id: e.key, kind: section.kind})
		}
	}
	n.finish(o)
}

func (n *network) link2(o object, l *link) {
	switch l.kind {
	case card:
		match := n.object(o.take("match"))
		l.mac, l.driver, l.pattern = match.take("macaddress"), match.take("driver"), match.take("name")
		n.finish(match)
	case radio:
		n.radio(o, l)
	case bond, bridge:
		l.members = o.take("interfaces").list()
		n.parameters(l, n.object(first(o.take("parameters"), value{mapping(o.Line), o.path})), "mode")
	case vlan:
		l.members, l.vlanID = o.take("link").list(), o.take("id")
	}
	l.dhcp4, l.dhcp6 = n.flag(o, "dhcp4"), n.flag(o, "dhcp6")
	l.mtu, l.addresses = o.take("mtu"), o.take("addresses").list()
	l.addGateway(o.take("gateway4"))
	l.addGateway(o.take("gateway6"))
	for _, v := range o.take("routes").list() {
		r := n.object(v)
		n.addRoute(l, v, route{to: r.take("to"), via: r.take("via"), metric: r.take("metric")})
		r.take("on-link") // a gateway may always lie outside of the interface's networks
		n.finish(r)
	}
	dns := n.object(o.take("nameservers"))
	n.nameservers = append(n.nameservers, dns.take("addresses").list()...)
	n.search = append(n.search, dns.take("search").list()...)
	n.finish(dns)
	for _, key := range []string{"renderer", "optional", "set-name", "critical"} { // they change no packet
		o.take(key)
	}
	n.ignore(o, notSet, "dhcp-identifier", "dhcp4-overrides", "dhcp6-overrides", "accept-ra", "link-local", "ipv6-privacy",
		"ipv6-address-generation", "ipv6-mtu", "wakeonlan", "macaddress", "optional-addresses", "ignore-carrier", "emit-lldp")
	n.finish(o)
	n.add(l, l.id)
}

func (n *network) radio(o object, l *link) {
	if slices.ContainsFunc(n.links, func(other *link) bool { return other.kind == radio }) {
		n.refuse(l.id, "Cairn uses one radio; list all access points below the first")
	}
	n.ignore(o, "Cairn uses the first radio", "match")
	putGiven(n.out, o.take("regulatory-domain"), "cairn", "wifi_country")
	points := n.object(o.take("access-points")).entries()
	if len(points) == 0 {
		n.refuse(l.id, "needs access-points")
	}
	for _, e := range points {
		n.accessPoint(e.key, n.object(e.value))
	}
}

func (n *network) accessPoint(name value, o object) {
	out := mapping(name.Line)
	put(out, name.Node, "name")
	auth := n.object(o.take("auth"))
	password := first(auth.take("password"), o.take("password"))
	o.take("password")
	switch management := auth.take("key-management"); management.text() {
	case "", "none":
		putGiven(out, password, "passphrase")
	case "psk", "psk-sha256", "sae":
		if !password.given() {
			n.refuse(management, "needs a password")
		}
		putGiven(out, password, "passphrase")
	case "eap":
		put(out, mapping(management.Line), "enterprise")
		putGiven(out, password, "enterprise", "password")
		for _, keys := range [][2]string{
			{"method", "method"}, {"identity", "identity"}, {"anonymous-identity", "anonymous_identity"},
			{"ca-certificate", "ca_file"}, {"client-certificate", "cert_file"}, {"client-key", "key_file"}, {"phase2-auth", "inner"},
		} {
			putGiven(out, auth.take(keys[0]), "enterprise", keys[1])
		}
	default:
		n.refuse(management, "must be none, psk, sae or eap")
	}
	if mode := o.take("mode"); mode.given() && mode.text() != "infrastructure" {
		n.refuse(mode, "Cairn only joins networks; delete this access point")
	}
	o.take("hidden") // Cairn always asks for a network by its name
	n.ignore(o, "Cairn takes the best access point with this name", "bssid", "band", "channel")
	n.finish(auth)
	n.finish(o)
	extend(n.out, []value{{Node: out}}, "cairn", "wifi")
}
