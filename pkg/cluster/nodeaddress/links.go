package nodeaddress

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// link is a network interface with its addresses.
type link struct {
	name      string
	alias     string // its name in the configuration, if that is another one
	unused    bool   // only a configured address of it counts
	up        bool
	loopback  bool
	addresses []address
}

// address is an address of a link. The kernel advises to avoid some: the network withdrew them, they change every day for
// privacy, or another machine has them.
type address struct {
	netip.Addr
	avoid bool
	own   bool // it is from the configuration, a DHCP server or an IPv6 router
}

func (l link) has(a netip.Addr) bool {
	return l.up && slices.ContainsFunc(l.addresses, func(b address) bool { return b.Addr == a })
}

// foreign reports whether other software has added a beside the machine's own address. Such an address may move to another machine.
func (l link) foreign(a address) bool {
	return !a.own && slices.ContainsFunc(l.addresses, func(b address) bool { return b.own && b.Is4() == a.Is4() && b.IsGlobalUnicast() })
}

// podLink reports whether an interface belongs to the pod network or is a tunnel. Not every machine can reach an address
// on a tunnel, so the node uses one only if the operator configures it.
func podLink(name string) bool {
	for _, prefix := range []string{"cni", "veth", "flannel", "kube-", "cali", "cilium_", "wg", "tailscale", "tun", "zt", "nebula"} {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

// readLinks asks the kernel for the interfaces that have more than IPv6's link-local address. That leaves out the one of each pod. own are the
// addresses that init has added.
func readLinks(own []netip.Addr) ([]link, error) {
	addresses, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	for tries := 0; errors.Is(err, netlink.ErrDumpInterrupted) && tries < 10; tries++ { // pods come and go
		addresses, err = netlink.AddrList(nil, netlink.FAMILY_ALL)
	}
	if err != nil {
		return nil, err
	}
	byIndex := map[int][]address{}
	for _, a := range addresses {
		if a.IP.To4() != nil || !a.IP.IsLinkLocalUnicast() {
			byIndex[a.LinkIndex] = append(byIndex[a.LinkIndex], newAddress(a, own))
		}
	}
	var links []link
	for _, index := range slices.Sorted(maps.Keys(byIndex)) {
		found, err := netlink.LinkByIndex(index)
		if errors.As(err, new(netlink.LinkNotFoundError)) {
			continue // it was unplugged just now
		}
		if err != nil {
			return nil, err
		}
		i := found.Attrs()
		links = append(links, link{
			name: i.Name, alias: i.Alias, up: i.Flags&net.FlagUp != 0, loopback: i.Flags&net.FlagLoopback != 0, addresses: byIndex[index],
		})
	}
	return links, nil
}

func newAddress(a netlink.Addr, own []netip.Addr) address {
	ip, _ := netip.AddrFromSlice(a.IP) // the kernel gives 4 or 16 bytes
	ip = ip.Unmap()
	avoid := unix.IFA_F_DEPRECATED | unix.IFA_F_DADFAILED
	if ip.Is6() {
		avoid |= unix.IFA_F_TEMPORARY // for IPv4 this bit says "secondary"
	}
	bits, _ := a.Mask.Size()
	fromRouter := ip.Is6() && bits == 64 && a.Flags&unix.IFA_F_PERMANENT == 0
	return address{Addr: ip, avoid: a.Flags&avoid != 0, own: fromRouter || slices.Contains(own, ip)}
}
