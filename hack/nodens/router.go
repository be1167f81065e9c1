package nodens

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"

	"github.com/cairn-os/cairn/hack/netspace"
)

// RouterConfig describes a router.
type RouterConfig struct {
	Name string // no node may have it too
	// Uplink is its address on DefaultBridge, such as 10.88.0.2/24. With the zero value it has no uplink.
	Uplink netip.Prefix
	// Closed makes it forward nothing, so that only a proxy on it leads out.
	Closed bool
}

// Router is a network namespace with a bridge of its own, for the nodes whose Config names it. It hides them behind its uplink's address,
// and lets only answers in. It has no default route.
type Router struct {
	netspace.Space
	cfg RouterConfig
}

const natRules = `table ip router {
	chain leave { type nat hook postrouting priority srcnat; oifname "eth0" masquerade; }
	chain pass { type filter hook forward priority filter; iifname "eth0" ct state != { established, related } drop; }
}`

// StartRouter makes a router, which lasts until Close or until this program ends.
func StartRouter(cfg RouterConfig) (*Router, error) {
	space, err := netspace.Open()
	if err != nil {
		return nil, fmt.Errorf("start router %s: %w", cfg.Name, err)
	}
	r := &Router{space, cfg}
	if err := r.connect(); err != nil {
		return nil, fmt.Errorf("start router %s: %w", cfg.Name, errors.Join(err, r.Close()))
	}
	return r, nil
}

func (r *Router) connect() error {
	if err := r.Do(func() error { return setLink("lo", true) }); err != nil || !r.cfg.Uplink.IsValid() {
		return err
	}
	if err := withSharedLock(func() error {
		return plugIn(r.cfg.Name, DefaultBridge, []netip.Prefix{bridgeAddress(r.cfg.Uplink)}, netlink.NsFd(r.Space))
	}); err != nil {
		return err
	}
	return r.Do(func() error {
		card, err := netlink.LinkByName(nodeDevice)
		if err != nil {
			return err
		}
		address, err := netlink.ParseAddr(r.cfg.Uplink.String())
		if err != nil {
			return err
		}
		forward := "1"
		if r.cfg.Closed {
			forward = "0"
		}
		return errors.Join(netlink.AddrAdd(card, address), netlink.LinkSetUp(card), nft(natRules),
			os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte(forward), 0o644))
	})
}

// Cut pulls the uplink's cable out. The nodes behind the router keep their carrier.
func (r *Router) Cut() error { return setLink(linkName(r.cfg.Name), false) }

// Restore plugs the uplink in again.
func (r *Router) Restore() error { return setLink(linkName(r.cfg.Name), true) }

// Close removes the router. Its nodes must have ended.
func (r *Router) Close() error {
	return errors.Join(withSharedLock(func() error { return unplug(r.cfg.Name, DefaultBridge) }), r.Space.Close())
}

// atBridge runs f in the network namespace of the node's bridge.
func (n *Node) atBridge(f func() error) error {
	if n.cfg.Router == nil {
		return f()
	}
	return n.cfg.Router.Do(f)
}
