package network

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/config"
)

// plan is the wanted configuration of one interface: a config.Interface in the kernel's types.
type plan struct {
	name      string
	mac       net.HardwareAddr // selects the interface, instead of name
	driver    string           // the same
	dhcp      bool
	noIPv6    bool
	mtu       int
	addresses []netip.Prefix
	routes    []route

	link   netlink.Link // the bond or bridge to make; nil for none
	master string       // the bond or bridge that the interface is a member of
	vlans  []string     // the VLANs on it
}

// route is a route of a plan or a lease.
type route struct {
	to     netip.Prefix
	via    netip.Addr // the zero Addr: on the link
	metric int        // 0: the kernel's own
}

// Metrics of default routes. The link's index is added, so that two interfaces do not replace each other's route.
// Static routes win, and a cable wins over the radio.
const (
	staticMetric = 100
	dhcpMetric   = 1000
	radioMetric  = 2000 // is added to either for the radio
)

// defaultPlan is for wired interfaces if the configuration names none.
var defaultPlan = plan{dhcp: true}

// newPlans returns the plans by name. It adds those of parents and members that have no entry of their own.
func newPlans(interfaces map[string]config.Interface) (map[string]plan, error) {
	all := map[string]plan{}
	for name, i := range interfaces {
		p, err := newPlan(name, i)
		if err != nil {
			return nil, fmt.Errorf("interface %s: %w", name, err)
		}
		all[name] = p
	}
	carrier := func(name string) plan {
		p := all[name]
		p.name, p.noIPv6 = name, p.noIPv6 || !p.dhcp && len(p.addresses) == 0
		return p
	}
	for name, i := range interfaces {
		if parent, _ := config.VLAN(name); parent != "" {
			if _, named := all[parent]; !named && interfaces[config.Others].DHCP {
				all[parent] = all[config.Others]
			}
			p := carrier(parent)
			p.vlans = append(p.vlans, name)
			all[parent] = p
		}
		for _, member := range i.Members() {
			p := carrier(member)
			p.master, p.dhcp = name, false
			all[member] = p
		}
	}
	return all, nil
}

func newPlan(name string, i config.Interface) (plan, error) {
	p := plan{name: name, driver: i.Driver, dhcp: i.DHCP, noIPv6: i.NoIPv6, mtu: i.MTU, link: newMaster(name, i)}
	var err error
	if i.MAC != "" {
		if p.mac, err = net.ParseMAC(i.MAC); err != nil {
			return plan{}, err
		}
	}
	for _, text := range i.Addresses {
		a, err := netip.ParsePrefix(text)
		if err != nil {
			return plan{}, err
		}
		p.addresses = append(p.addresses, a)
	}
	for _, r := range i.Routes {
		to, err1 := netip.ParsePrefix(r.To)
		via, err2 := netip.ParseAddr(r.Via)
		if err := errors.Join(err1, err2); err != nil {
			return plan{}, err
		}
		p.routes = append(p.routes, route{to, via, r.Metric})
	}
	if i.Gateway != "" {
		via, err := netip.ParseAddr(i.Gateway)
		if err != nil {
			return plan{}, err
		}
		everything := netip.IPv4Unspecified()
		if via.Is6() {
			everything = netip.IPv6Unspecified()
		}
		p.routes = append(p.routes, route{to: netip.PrefixFrom(everything, 0), via: via})
	}
	return p, nil
}

func (p plan) String() string {
	var words []string
	if p.dhcp {
		words = append(words, "dhcp")
	}
	for _, a := range p.addresses {
		words = append(words, a.String())
	}
	if p.master != "" {
		words = append(words, "member of "+p.master)
	}
	if len(p.vlans) > 0 {
		words = append(words, "carries "+strings.Join(p.vlans, " "))
	}
	return strings.Join(words, " ")
}

// planFor finds the plan for link. ok is false if the network does not manage it.
func (n *Network) planFor(link netlink.Link) (plan, bool) {
	attrs := link.Attrs()
	if attrs.Flags&net.FlagLoopback != 0 {
		return plan{}, false
	}
	mac, driver := identify(link)
	for _, matches := range []func(plan) bool{ // the more specific first
		func(p plan) bool { return len(p.mac) > 0 && bytes.Equal(p.mac, mac) && physical(link) },
		func(p plan) bool { return len(p.mac) == 0 && p.driver == "" && p.name == attrs.Name },
		func(p plan) bool { return p.driver != "" && p.driver == driver && physical(link) },
	} {
		for _, name := range slices.Sorted(maps.Keys(n.plans)) {
			if matches(n.plans[name]) {
				return n.plans[name], true
			}
		}
	}
	wired := physical(link) && !wireless("/sys/class/net", attrs.Name)
	isRadio := n.options.WiFi && attrs.Name == Radio
	if isRadio || len(n.plans) == 0 && wired {
		return defaultPlan, true
	}
	others, ok := n.plans[config.Others]
	return others, ok && wired
}

// identify returns what an entry can choose a link by: the MAC from the factory, and the driver. Software has no driver.
func identify(link netlink.Link) (mac net.HardwareAddr, driver string) {
	attrs := link.Attrs()
	mac = attrs.PermHWAddr
	if len(mac) == 0 {
		mac = attrs.HardwareAddr
	}
	if path, err := os.Readlink(filepath.Join("/sys/class/net", attrs.Name, "device/driver")); err == nil {
		driver = filepath.Base(path)
	}
	return mac, driver
}

// physical reports whether a link is a network card. Links that software makes have a kind (veth, bridge, vxlan, vlan
// ...). A VLAN has the MAC of its card, so a plan by MAC must not match it.
func physical(link netlink.Link) bool {
	attrs := link.Attrs()
	ethernet := link.Type() == "device" && attrs.EncapType == "ether"
	return ethernet && attrs.MasterIndex == 0 && attrs.RawFlags&(unix.IFF_LOOPBACK|unix.IFF_POINTOPOINT|unix.IFF_NOARP) == 0
}

// wireless reports whether the interface is a radio. It has no network before somebody joins it to one.
func wireless(sys, name string) bool {
	for _, sign := range []string{"wireless", "phy80211"} {
		if _, err := os.Stat(filepath.Join(sys, name, sign)); err == nil {
			return true
		}
	}
	return false
}
