package config

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Others is the name of the entry of Network.Interfaces for all wired interfaces that no other entry names.
const Others = "*"

var interfaceName = matches(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}$`, "must be an interface's name: at most 15 letters, digits and . _ -")

// VLAN splits the name of a VLAN, PARENT.ID. The parent is "" for other names.
func VLAN(name string) (parent string, id int) {
	dot := strings.LastIndexByte(name, '.')
	if id, err := strconv.Atoi(name[dot+1:]); err == nil && dot > 0 {
		return name[:dot], id
	}
	return "", 0
}

// Members returns the members of a bond or bridge.
func (i Interface) Members() []string { return slices.Concat(i.Bond, i.Bridge) }

func (i Interface) addressed() bool { return i.DHCP || len(i.Addresses) > 0 }

// kinds counts the keys that say which interface this is.
func (i Interface) kinds() (n int) {
	for _, given := range []bool{i.MAC != "", i.Driver != "", len(i.Bond) > 0, len(i.Bridge) > 0} {
		if given {
			n++
		}
	}
	return n
}

func checkInterfaceObject(r *reader, n *yaml.Node, path string) {
	i := decode[Interface](n)
	own := prefixes(i.Addresses)
	has := func(v4 bool) bool {
		return slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Addr().Is4() == v4 })
	}
	gateway, _ := netip.ParseAddr(i.Gateway) // invalid if there is none
	linkLocal := gateway.Is6() && gateway.IsLinkLocalUnicast()
	switch {
	case i.kinds() > 1:
		r.problem(n, path, "may have only one of mac, driver, bond and bridge")
	case i.BondMode != "" && len(i.Bond) == 0:
		r.problem(get(n, "bond_mode"), join(path, "bond_mode"), "has no effect without bond")
	case i.NoIPv6 && (has(false) || gateway.Is6()):
		r.problem(get(n, "no_ipv6"), join(path, "no_ipv6"), "the interface has IPv6 settings; remove one of the two")
	case gateway.IsValid() && !has(gateway.Is4()) && !linkLocal:
		r.problem(get(n, "gateway"), join(path, "gateway"), "needs an address of its family under addresses; there is none for "+shown(i.Gateway))
	}
}

// maxInterfaces limits the entries of cairn.network.interfaces, each of which is compared with all others.
const maxInterfaces = 1000

// checkInterfaces checks the interfaces against each other, and against the cluster's networks.
func (m *merger) checkInterfaces(c Cairn) {
	all := c.Network.Interfaces
	if len(all) > maxInterfaces {
		m.problem(fmt.Sprintf("must have at most %d entries", maxInterfaces), "cairn", "network", "interfaces")
		return
	}
	names := slices.Sorted(maps.Keys(all))
	at := func(name string) place { return m.at("cairn", "network", "interfaces", name) }
	master, carries := map[string]string{}, map[string]bool{}
	for _, name := range names {
		parent, _ := VLAN(name)
		carries[parent] = true
		for _, member := range all[name].Members() {
			if master[member] != "" || member == name || master[name] == member {
				m.refuse(at(name), member+" cannot be a member twice, of itself, or of its member")
			}
			if parent, _ := VLAN(member); parent != "" && !slices.Contains(names, member) {
				m.refuse(at(name), "the VLAN "+member+" needs an entry of its own: write "+member+": {}")
			}
			master[member] = name
		}
	}
	for _, name := range names {
		i := all[name]
		parent, id := VLAN(name)
		switch {
		case parent != "" && (!validVLAN(id) || i.kinds() > 0):
			m.refuse(at(name), "this name means a VLAN on "+parent+": it needs an ID from 1 to 4094, and no mac, driver, bond or bridge")
		case name == Others && (i.kinds() > 0 || len(i.Addresses) > 0):
			m.refuse(at(name), "matches several interfaces: it needs dhcp: true, and no addresses, mac, driver, bond or bridge")
		case i.MAC != "" && slices.ContainsFunc(names, func(o string) bool { return o < name && strings.EqualFold(all[o].MAC, i.MAC) }):
			m.refuse(at(name), "another entry has the same mac")
		case name == "wlan0" && len(c.WiFi) == 0:
			m.refuse(at(name), "has no network without cairn.wifi")
		case master[name] != "" && i.addressed():
			m.refuse(at(name), "is a member of "+master[name]+"; give dhcp and addresses to that")
		case master[name] == "" && !carries[name] && !i.addressed():
			m.refuse(at(name), "needs dhcp: true or addresses")
		}
		for _, card := range append(i.Members(), cmp.Or(parent, name)) {
			m.checkCardName(at(name), card, all)
		}
		for _, lan := range prefixes(i.Addresses) {
			if text := Overlap(lan, c.Networks()); text != "" {
				m.warn(at(name), text)
			}
		}
	}
	m.checkCardName(m.at("cairn", "cluster", "node_interface"), c.Cluster.NodeInterface, all)
}

// udevName matches the usual names of systemd.net-naming-scheme(7), which owners know from other systems.
var udevName = compiled(`^(en|wl|ww)([dopsP][0-9][a-z0-9]*|x[0-9a-f]{12})$`)

// checkCardName warns of a name that neither the kernel nor one of all entries gives to an interface. The owner's own
// commands may give it, so it is no error.
func (m *merger) checkCardName(at place, name string, all map[string]Interface) {
	if name != "" && all[name].kinds() == 0 && udevName().MatchString(name) {
		m.warn(at, "no card will be named "+name+": Cairn keeps the kernel's names, such as eth0 and wlan0; write that name, or choose the card by mac")
	}
}

func validVLAN(id int) bool { return 1 <= id && id <= 4094 }

// Overlap returns a warning if lan overlaps one of the cluster's networks, and "" otherwise.
func Overlap(lan netip.Prefix, cluster []netip.Prefix) string {
	if i := slices.IndexFunc(cluster, lan.Overlaps); i >= 0 {
		return "the network " + lan.Masked().String() + " overlaps the cluster's " + cluster[i].String() +
			", so pods cannot reach some of its devices; begin the cluster with another cairn.cluster.pod_cidr and service_cidr"
	}
	return ""
}
