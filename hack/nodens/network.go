package nodens

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"net/netip"

	"github.com/gofrs/flock"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// networkLock serialises changes of the bridge between all programs that run
// nodes: the last node to leave takes the bridge away.
const networkLock = "/run/cairn-nodens.lock"

// linkName is the build machine's end of a node's cable. Interface names hold
// 15 characters, node names 63.
func linkName(node string) string {
	h := fnv.New32a()
	h.Write([]byte(node))
	return fmt.Sprintf("cairn-%08x", h.Sum32())
}

// bridgeAddress is the first address of p's network.
func bridgeAddress(p netip.Prefix) netip.Prefix {
	return netip.PrefixFrom(p.Masked().Addr().Next(), p.Bits())
}

// hardwareAddress is that of a bridge or of a node's eth0: a machine that is switched
// off and on again has the card that it had. The second digit says "locally administered".
func hardwareAddress(name string) net.HardwareAddr {
	h := fnv.New32a()
	h.Write([]byte(name))
	return h.Sum([]byte{0x02, 0xca})
}

// withSharedLock runs f while no other node changes what all nodes share: the network, and the cgroups' common parent.
func withSharedLock(f func() error) error {
	lock := flock.New(networkLock)
	if err := lock.Lock(); err != nil {
		return fmt.Errorf("lock %s: %w", networkLock, err)
	}
	defer lock.Close()
	return f()
}

// attach plugs the node's eth0 into the bridge.
func (n *Node) attach() error {
	return withSharedLock(func() error {
		return n.atBridge(func() error { return plugIn(n.cfg.Name, n.cfg.Bridge, n.cfg.bridgeAddresses(), netlink.NsPid(n.pid)) })
	})
}

// plugIn lays the cable of a node or router from a bridge to eth0 in a namespace, which is a netlink.NsPid or NsFd.
func plugIn(name, bridgeName string, bridgeAddresses []netip.Prefix, namespace any) error {
	// What a killed program left would be faults that nobody asked for.
	if err := removeRules(tableName(name)); err != nil {
		return err
	}
	bridge, err := ensureBridge(bridgeName, bridgeAddresses)
	if err != nil {
		return fmt.Errorf("bridge %s: %w", bridgeName, err)
	}
	link := linkName(name)
	if err := removeLink(link); err != nil {
		return err
	}
	veth := &netlink.Veth{
		LinkAttrs:        netlink.LinkAttrs{Name: link, MasterIndex: bridge.Attrs().Index},
		PeerName:         nodeDevice,
		PeerHardwareAddr: hardwareAddress(name),
		PeerNamespace:    namespace,
	}
	if err := netlink.LinkAdd(veth); err != nil {
		return fmt.Errorf("add link %s: %w", link, err)
	}
	if err := netlink.LinkSetUp(veth); err != nil {
		return fmt.Errorf("set link %s up: %w", link, err)
	}
	return nil
}

func setLink(name string, up bool) error {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	if up {
		return netlink.LinkSetUp(link)
	}
	return netlink.LinkSetDown(link)
}

// nodeDevice is the node's network card.
const nodeDevice = "eth0"

// bridgeAddresses are the bridge's in the node's networks.
func (c *Config) bridgeAddresses() []netip.Prefix {
	all := []netip.Prefix{bridgeAddress(c.Address)}
	if c.Address6.IsValid() {
		all = append(all, bridgeAddress(c.Address6))
	}
	return all
}

func ensureBridge(name string, addresses []netip.Prefix) (netlink.Link, error) {
	link, err := netlink.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		if err := netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: name}}); err != nil {
			return nil, err
		}
		link, err = netlink.LinkByName(name)
	}
	if err != nil {
		return nil, err
	}
	if link.Type() != "bridge" {
		return nil, fmt.Errorf("is a %s", link.Type())
	}
	// Without a hardware address of its own a bridge takes its lowest port's. That changes when a node comes or goes,
	// and the others then cannot reach the build machine until their ARP entries expire.
	if own := hardwareAddress(name); !bytes.Equal(link.Attrs().HardwareAddr, own) {
		if err := netlink.LinkSetHardwareAddr(link, own); err != nil {
			return nil, fmt.Errorf("hardware address %s: %w", own, err)
		}
	}
	for _, address := range addresses {
		addr, err := netlink.ParseAddr(address.String())
		if err != nil {
			return nil, err
		}
		if address.Addr().Is6() {
			// Usable at once, without asking whether anybody else has it.
			addr.Flags = unix.IFA_F_NODAD
		}
		if err := netlink.AddrReplace(link, addr); err != nil {
			return nil, fmt.Errorf("address %s: %w", address, err)
		}
	}
	return link, netlink.LinkSetUp(link)
}

// detach unplugs the node.
func (n *Node) detach() error {
	return n.atBridge(func() error {
		return errors.Join(n.cable.end(), withSharedLock(func() error { return unplug(n.cfg.Name, n.cfg.Bridge) }))
	})
}

// unplug undoes plugIn, and removes the bridge after its last cable.
func unplug(name, bridgeName string) error {
	if err := removeRules(tableName(name)); err != nil {
		return err
	}
	if err := removeLink(linkName(name)); err != nil {
		return err
	}
	bridge, err := netlink.LinkByName(bridgeName)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil
	}
	if err != nil {
		return err
	}
	links, err := netlink.LinkList()
	if err != nil {
		return err
	}
	for _, l := range links {
		if l.Attrs().MasterIndex == bridge.Attrs().Index {
			return nil
		}
	}
	return netlink.LinkDel(bridge)
}

func removeLink(name string) error {
	link, err := netlink.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := netlink.LinkDel(link); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("remove link %s: %w", name, err)
	}
	return nil
}
