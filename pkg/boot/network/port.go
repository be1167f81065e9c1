package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/dhcp"
	"github.com/cairn-os/cairn/pkg/linux/sysctl"
)

// port is a managed interface.
type port struct {
	index      int
	name       string
	plan       plan
	configured bool // the static part is applied since the link came up
	carrier    bool

	session int    // counts DHCP clients, to recognize events of old ones
	cancel  func() // stops the client; nil: none
	lease   *dhcp.Lease
	expiry  *time.Timer
	ipv6    dhcp.IPv6

	fallback bool        // the lease has ended, and no server has granted another
	kept     *dhcp.Lease // the lease in LeaseDir
}

// String describes the port's state.
func (p *port) String() string {
	switch {
	case p.fallback:
		return p.lease.Address.String() + " of an earlier lease"
	case p.lease != nil && p.carrier:
		return p.lease.Address.String()
	case !p.carrier:
		return "no carrier"
	case p.plan.dhcp && hasIPv6(p.index):
		return "only IPv6"
	case p.plan.dhcp:
		return "waiting for DHCP"
	}
	return p.plan.String()
}

// ownAddresses returns those of the configuration and of the leases.
func (p *port) ownAddresses() (all []netip.Addr) {
	for _, a := range p.plan.addresses {
		all = append(all, a.Addr())
	}
	if p.lease != nil {
		all = append(all, p.lease.Address.Addr())
	}
	if p.ipv6.Address.IsValid() {
		all = append(all, p.ipv6.Address)
	}
	return all
}

func (p *port) stop() {
	if p.cancel != nil {
		p.cancel()
		p.cancel = nil
	}
}

func loopbackUp() error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("find loopback: %w", err)
	}
	if err := netlink.LinkSetUp(lo); err != nil {
		return fmt.Errorf("bring up loopback: %w", err)
	}
	return nil
}

func (p *port) link() netlink.Link {
	return &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: p.index, Name: p.name}}
}

func bringUp(p *port) error {
	// The kernel ignores router advertisements on a machine that forwards packets, as Kubernetes needs it, unless
	// accept_ra is 2.
	err := sysctl.Set("/proc/sys", "net/ipv6/conf/"+p.name+"/accept_ra", "2")
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EROFS) {
		return err
	}
	return netlink.LinkSetUp(p.link())
}

// applyStatic configures the interface as planned. It leaves alone what is there already.
func (p *port) applyStatic() error {
	var errs []error
	if p.plan.mtu > 0 {
		errs = append(errs, setMTU(p, p.plan.mtu))
	}
	for _, a := range p.plan.addresses {
		errs = append(errs, addAddress(p, a))
	}
	for _, r := range p.plan.routes {
		if r.to.Bits() == 0 && r.metric == 0 {
			r.metric = staticMetric + p.rank()
		}
		k := p.kernelRoute(r, unix.RTPROT_STATIC, netip.Prefix{})
		if !r.via.IsLinkLocalUnicast() && !slices.ContainsFunc(p.plan.addresses, func(a netip.Prefix) bool { return a.Contains(r.via) }) {
			k.Flags |= int(netlink.FLAG_ONLINK)
		}
		errs = append(errs, addRoute(k))
	}
	return errors.Join(errs...)
}

// applyLease replaces what lease old brought by what now brings; either may be nil.
func (p *port) applyLease(old, now *dhcp.Lease) error {
	var errs []error
	var wanted []route
	if now != nil {
		wanted = p.leaseRoutes(now)
	}
	if old != nil {
		for _, r := range p.leaseRoutes(old) {
			if !slices.Contains(wanted, r) {
				errs = append(errs, ignore(netlink.RouteDel(p.kernelRoute(r, unix.RTPROT_DHCP, old.Address)), unix.ESRCH, unix.ENODEV))
			}
		}
		// Before the new address comes: removing the first address of a network takes its later ones along.
		if now == nil || now.Address != old.Address {
			err := netlink.AddrDel(p.link(), &netlink.Addr{IPNet: ipNet(old.Address)})
			errs = append(errs, ignore(err, unix.EADDRNOTAVAIL, unix.ENODEV))
		}
	}
	if now == nil {
		return errors.Join(errs...)
	}
	if p.plan.mtu == 0 && now.MTU > 0 {
		errs = append(errs, setMTU(p, now.MTU))
	}
	errs = append(errs, addAddress(p, now.Address))
	for _, r := range wanted {
		errs = append(errs, addRoute(p.kernelRoute(r, unix.RTPROT_DHCP, now.Address)))
	}
	return errors.Join(errs...)
}

// applyIPv6 takes an answer for IPv6. One without an address leaves the earlier address.
func (p *port) applyIPv6(got dhcp.IPv6) (err error) {
	if !got.Address.IsValid() {
		p.ipv6.DNS, p.ipv6.Search = got.DNS, got.Search
		return nil
	}
	if got.Address != p.ipv6.Address {
		err = p.dropIPv6()
	}
	p.ipv6 = got
	return errors.Join(err, addAddress(p, netip.PrefixFrom(got.Address, 128))) // the routers say what is on the link
}

// dropIPv6 removes the address that DHCPv6 brought.
func (p *port) dropIPv6() error {
	if !p.ipv6.Address.IsValid() {
		return nil
	}
	return ignore(netlink.AddrDel(p.link(), &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(p.ipv6.Address, 128))}), unix.EADDRNOTAVAIL, unix.ENODEV)
}

// leaseRoutes are the routes of a lease, those on the link first: the others may need them.
func (p *port) leaseRoutes(l *dhcp.Lease) []route {
	var all []route
	for _, r := range l.Routes {
		all = append(all, route{r.To, r.Via, dhcpMetric + p.rank()})
	}
	slices.SortStableFunc(all, func(a, b route) int {
		switch {
		case a.via.IsValid() == b.via.IsValid():
			return 0
		case b.via.IsValid():
			return -1
		}
		return 1
	})
	return all
}

// kernelRoute is r for the kernel. A next hop outside the network of own, as clouds hand out beside a /32 address, is
// declared to be on the link.
func (p *port) kernelRoute(r route, protocol int, own netip.Prefix) *netlink.Route {
	k := &netlink.Route{
		LinkIndex: p.index, Dst: ipNet(r.to), Priority: r.metric, Protocol: netlink.RouteProtocol(protocol),
	}
	if own.IsValid() {
		k.Src = own.Addr().AsSlice()
	}
	if !r.via.IsValid() {
		k.Scope = netlink.SCOPE_LINK
		return k
	}
	k.Gw = r.via.AsSlice()
	if own.IsValid() && !own.Contains(r.via) {
		k.Flags |= int(netlink.FLAG_ONLINK)
	}
	return k
}

func addRoute(r *netlink.Route) error {
	if err := netlink.RouteReplace(r); err != nil {
		return fmt.Errorf("route to %s via %s: %w", r.Dst, r.Gw, err)
	}
	return nil
}

func addAddress(p *port, a netip.Prefix) error {
	if err := netlink.AddrReplace(p.link(), &netlink.Addr{IPNet: ipNet(a)}); err != nil {
		return fmt.Errorf("address %s: %w", a, err)
	}
	if err := p.makePrimary(a); err != nil {
		return fmt.Errorf("make %s the primary address: %w", a, err)
	}
	return nil
}

// makePrimary puts a before the addresses that other software has added for the same IPv4 network. The kernel sends from the first one,
// and the other machines of a cluster admit only the node's. The only way to move an address back is to remove it and add it again.
func (p *port) makePrimary(a netip.Prefix) error {
	all, err := netlink.AddrList(p.link(), netlink.FAMILY_V4)
	if err != nil || !a.Addr().Is4() {
		return err
	}
	for _, other := range all {
		ip, _ := netip.AddrFromSlice(other.IP.To4())
		if bits, _ := other.Mask.Size(); bits != a.Bits() || !a.Contains(ip) {
			continue
		}
		if ip == a.Addr() || slices.Contains(p.ownAddresses(), ip) {
			return nil
		}
		other.Flags &^= unix.IFA_F_SECONDARY
		// Without promote_secondaries, a goes with the primary address.
		own := &netlink.Addr{IPNet: ipNet(a)}
		if err := errors.Join(netlink.AddrDel(p.link(), &other), netlink.AddrReplace(p.link(), own), netlink.AddrReplace(p.link(), &other)); err != nil {
			return err
		}
	}
	return nil
}

func setMTU(p *port, mtu int) error {
	link, err := netlink.LinkByIndex(p.index)
	if err != nil {
		return fmt.Errorf("mtu: %w", err)
	}
	if link.Attrs().MTU == mtu {
		return nil
	}
	if err := netlink.LinkSetMTU(link, mtu); err != nil {
		return fmt.Errorf("mtu %d: %w", mtu, err)
	}
	return nil
}

// ignore drops an error that means the thing is gone already.
func ignore(err error, gone ...error) error {
	for _, g := range gone {
		if errors.Is(err, g) {
			return nil
		}
	}
	return err
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// globalAddresses lists the usable addresses of the link that others can reach.
func globalAddresses(index int) []netip.Prefix {
	link := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}
	addrs, err := netlink.AddrList(link, netlink.FAMILY_ALL)
	if err != nil {
		return nil // the link is gone
	}
	var all []netip.Prefix
	for _, a := range addrs {
		ip, ok := netip.AddrFromSlice(a.IP)
		if !ok || a.Scope != unix.RT_SCOPE_UNIVERSE || a.Flags&(unix.IFA_F_TENTATIVE|unix.IFA_F_DADFAILED) != 0 {
			continue
		}
		bits, _ := a.Mask.Size()
		all = append(all, netip.PrefixFrom(ip.Unmap(), bits))
	}
	return all
}

// hasIPv6 reports whether the kernel gave the link a global IPv6 address and a default route.
func hasIPv6(index int) bool {
	if !slices.ContainsFunc(globalAddresses(index), func(p netip.Prefix) bool { return p.Addr().Is6() }) {
		return false
	}
	filter := &netlink.Route{LinkIndex: index, Dst: nil}
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V6, filter, netlink.RT_FILTER_OIF|netlink.RT_FILTER_DST)
	return err == nil && len(routes) > 0
}

// rank is what the port adds to the metrics of its routes.
func (p *port) rank() int {
	if p.name == Radio {
		return radioMetric + p.index
	}
	return p.index
}
