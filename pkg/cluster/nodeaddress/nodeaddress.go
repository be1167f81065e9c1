// Package nodeaddress decides which of a machine's IP addresses its node uses in the cluster.
//
// Candidates lists the addresses that other machines can reach, the best first: those that the operator configured in
// cairn.cluster.node_ip, then those of cairn.cluster.node_interface, or else the one on the default route.
// Choose takes the first candidate of each family that the
// cluster's networks have. Watch tells a running component that its address is gone.
package nodeaddress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/cairn-os/cairn/pkg/cluster/ownaddress"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// ErrNone says that the machine has no address that a node could use, or not the configured one. Callers may wait: a DHCP
// server or a cable may still bring it.
var ErrNone = errors.New("no network interface has an address yet")

// IsHostAddress reports whether a node can have the address: it is a unicast address outside of cluster, the networks of pods and Services.
func IsHostAddress(a netip.Addr, cluster []netip.Prefix) bool {
	return a.IsGlobalUnicast() && !slices.ContainsFunc(cluster, func(p netip.Prefix) bool { return p.Contains(a.Unmap()) })
}

// missingError says that no interface has the configured address want. It is an ErrNone too.
type missingError struct {
	want netip.Addr
	have []netip.Addr // the addresses that the node could use instead
}

func (e *missingError) Error() string {
	if len(e.have) == 0 {
		return fmt.Sprintf("no network interface has the configured node address %v", e.want)
	}
	return fmt.Sprintf("no network interface has the configured node address %v, only %v: "+
		"fix cairn.cluster.node_ip or cairn.network", e.want, e.have)
}

func (e *missingError) Is(target error) bool { return target == ErrNone }

// Candidates returns the machine's addresses that others can reach, the best first: the configured ones, at most one of
// each family, in their order; then the one on the default route, the others of its interface, and the rest. It leaves
// out addresses of the pod network, those that other software has added beside the machine's own, and deprecated or temporary
// ones when there is a better one of their family. It fails with ErrNone when the machine has no such address or lacks a
// configured one. Unless iface is "", the addresses that are not configured come from that interface only.
func Candidates(iface string, configured ...netip.Addr) ([]netip.Addr, error) {
	own, err := ownaddress.Read(ownaddress.Path)
	if err != nil {
		return nil, err
	}
	links, err := readLinks(own)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	// Without a default route the first address is as good as any.
	var first netip.Addr
	if ip, err := utilnet.ChooseHostInterface(); err == nil {
		if a, ok := netip.AddrFromSlice(ip); ok {
			first = a.Unmap()
		}
	}
	all, err := order(only(links, iface), first, configured)
	if iface != "" && err != nil {
		err = fmt.Errorf("cairn.cluster.node_interface is %s: %w", iface, err)
	}
	return all, err
}

// only marks all links but the one called iface as unused, unless iface is "".
func only(links []link, iface string) []link {
	for i := range links {
		l := &links[i]
		if iface == "" {
			l.unused = podLink(l.name)
		} else {
			l.unused = l.name != iface && l.alias != iface
		}
	}
	return links
}

// Choose returns the node's addresses: for each of the cluster's networks the first of candidates that has its family. The
// node announces no others, because many machines have the same address on a second network, that of a service processor
// or of a till's printer.
func Choose(candidates []netip.Addr, networks []netip.Prefix) ([]netip.Addr, error) {
	var all []netip.Addr
	for _, n := range networks {
		i := slices.IndexFunc(candidates, func(a netip.Addr) bool { return a.Is4() == n.Addr().Is4() })
		if i < 0 {
			family := "IPv4"
			if n.Addr().Is6() {
				family = "IPv6"
			}
			return nil, fmt.Errorf("the cluster has the network %v and this machine no %s address: %w", n, family, ErrNone)
		}
		all = append(all, candidates[i])
	}
	return all, nil
}

// watchInterval is how often Watch reads the kernel's list of addresses.
const watchInterval = 5 * time.Second

// Watch returns an error when the machine has other addresses and lacks one of own, and nil when ctx ends. The other arguments are
// those of Candidates.
func Watch(ctx context.Context, own []netip.Addr, iface string, configured ...netip.Addr) error {
	for retry.Pause(ctx, watchInterval) == nil {
		now, _ := Candidates(iface, configured...) // none for a pulled cable
		for _, a := range own {
			if err := checkKept(a, now); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkKept returns an error when the machine has addresses and a component's own is not among them. A machine without any
// address is fine: its cable is unplugged, and it usually gets the same address back.
func checkKept(own netip.Addr, now []netip.Addr) error {
	if len(now) == 0 || slices.Contains(now, own) {
		return nil
	}
	return fmt.Errorf("the machine's address has changed from %v to %v", own, now[0])
}

// order does the work of Candidates for given links. first is the address on the default route.
func order(links []link, first netip.Addr, configured []netip.Addr) ([]netip.Addr, error) {
	found := reachable(links, first)
	var all []netip.Addr
	for _, want := range configured {
		want = want.Unmap()
		if slices.ContainsFunc(all, func(a netip.Addr) bool { return a.Is4() == want.Is4() }) {
			return nil, fmt.Errorf("configured node addresses %v: at most one of each family", configured)
		}
		// Any interface will do: a tunnel that the operator made, or the loopback one of a machine that routes.
		if !slices.ContainsFunc(links, func(l link) bool { return l.has(want) }) {
			return nil, &missingError{want: want, have: found}
		}
		all = append(all, want)
	}
	for _, a := range found {
		if !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	if len(all) == 0 {
		return nil, ErrNone
	}
	return all, nil
}

// reachable returns the addresses that others can use, the best first.
func reachable(links []link, first netip.Addr) []netip.Addr {
	type candidate struct {
		address
		rank int // smaller is better
	}
	var candidates []candidate
	for _, l := range links {
		if !l.up || l.loopback || l.unused {
			continue
		}
		for _, a := range l.addresses {
			c := candidate{a, 3}
			switch {
			case !a.IsGlobalUnicast() || l.foreign(a):
				continue
			case a.Addr == first:
				c.rank = 0
			case l.has(first):
				c.rank = 1
			case a.own:
				c.rank = 2
			}
			candidates = append(candidates, c)
		}
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
	var all []netip.Addr
	for _, c := range candidates {
		better := func(o candidate) bool { return o.Is4() == c.Is4() && !o.avoid }
		if c.avoid && slices.ContainsFunc(candidates, better) || slices.Contains(all, c.Addr) {
			continue
		}
		all = append(all, c.Addr)
	}
	return all
}
