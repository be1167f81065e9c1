package podnet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/flannel-io/flannel/pkg/ip"
	"github.com/flannel-io/flannel/pkg/lease"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// wireguardKey is the node's private key in the state folder. Other nodes do not hear a node that lost its key until they
	// learned its new one.
	wireguardKey = "wireguard.key"
	// keepalive is how often a node sends something to each other one. It keeps the way to a node behind NAT open.
	keepalive = 25 * time.Second
	// sessionLife is how long a WireGuard session lasts without a new handshake.
	sessionLife = 3 * time.Minute
)

// wireguardEnd wraps packets in WireGuard's encrypted UDP. There is a device for each family, as in flannel's mode
// "separate". flannel itself would make the devices anew at each start, which cuts off the pods for some seconds: see DESIGN.md.
type wireguardEnd struct{ keyFile string }

func newWireguard(stateDir string) wireguardEnd {
	return wireguardEnd{filepath.Join(stateDir, wireguardKey)}
}

func (wireguardEnd) devices() [2]string { return [2]string{"flannel-wg", "flannel-wg-v6"} }

// port returns flannel's port for the family.
func (wireguardEnd) port(f family) int {
	return [2]int{firewall.WireGuardPort, firewall.WireGuardPort6}[f]
}

// overhead: outer IP, UDP 8, and WireGuard's header and tag 32.
func (wireguardEnd) overhead(outer family) int {
	if outer == ipv6 {
		return 40 + 40
	}
	return 20 + 40
}

// wireguardData is the annotation.
type wireguardData struct {
	PublicKey string
	Port      uint16
}

func (w wireguardEnd) setUp(_ context.Context, l *leases, _ external, mtu int) error {
	key, err := ensureWireguardKey(w.keyFile)
	if err != nil {
		return err
	}
	l.attrs = lease.LeaseAttrs{BackendType: wireguardBackend}
	for f, data := range []*json.RawMessage{&l.attrs.BackendData, &l.attrs.BackendV6Data} {
		if !l.share[f].IsValid() {
			continue
		}
		if err := w.ensureDevice(family(f), l, key, mtu); err != nil {
			return fmt.Errorf("device %s: %w", w.devices()[f], err)
		}
		// A struct of a string and a number always encodes.
		*data, _ = json.Marshal(wireguardData{key.PublicKey().String(), uint16(w.port(family(f)))})
	}
	return nil
}

// ensureDevice makes the family's device, with the share's first address. A device that exists keeps its sessions.
func (w wireguardEnd) ensureDevice(f family, l *leases, key wgtypes.Key, mtu int) error {
	name, port := w.devices()[f], w.port(f)
	link, err := netlink.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		link = &netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: name}}
		err = netlink.LinkAdd(link)
	}
	if err != nil {
		return err
	}
	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.ConfigureDevice(name, wgtypes.Config{PrivateKey: &key, ListenPort: &port}); err != nil {
		return err
	}
	if err := setMTU(name, mtu); err != nil {
		return err
	}
	own := netip.PrefixFrom(l.share[f].Addr(), l.share[f].Addr().BitLen())
	if f == ipv6 {
		err = ip.EnsureV6AddressOnLink(flannel6(own), l.config.IPv6Network, link)
	} else {
		err = ip.EnsureV4AddressOnLink(flannel4(own), l.config.Network, link)
	}
	if err != nil {
		return err
	}
	return netlink.LinkSetUp(link)
}

func (w wireguardEnd) apply(peers []peer, networks prefixes, _ external) error {
	client, err := wgctrl.New()
	if err != nil {
		return fmt.Errorf("wireguard: %w", err)
	}
	defer client.Close()
	var errs []error
	for f, network := range networks {
		if !network.IsValid() {
			continue
		}
		name := w.devices()[f]
		link, err := netlink.LinkByName(name)
		if err != nil {
			return fmt.Errorf("find link %s: %w", name, err)
		}
		d, err := client.Device(name)
		if err != nil {
			return fmt.Errorf("read wireguard device %s: %w", name, err)
		}
		want, err := wireguardPeers(family(f), peers)
		errs = append(errs, err)
		if changes := planWireguard(d.Peers, want); len(changes) > 0 {
			if err := client.ConfigureDevice(name, wgtypes.Config{Peers: changes}); err != nil {
				errs = append(errs, fmt.Errorf("configure wireguard device %s: %w", name, err))
			}
		}
		errs = append(errs, syncRoutes(family(f), network, []route{{dst: network, link: link.Attrs().Index}}))
	}
	return errors.Join(errs...)
}

// wireguardProblems tells the owner why the node has no WireGuard devices. down is the error of setUp, or nil.
func wireguardProblems(down error, alone bool) problem.List {
	const effect = "so the pods of this machine reach no other node"
	var p problem.Problem
	switch {
	case down == nil:
		return nil
	case errors.Is(down, unix.EOPNOTSUPP):
		p = problem.WireGuardDown.New("", "the kernel has no WireGuard, %s", effect).
			WithRemedy("Start the machine with a kernel that has it, as all of Cairn's do. A new cluster can do without encryption, by `flannel: vxlan`.")
	case errors.Is(down, unix.EADDRINUSE):
		p = problem.WireGuardDown.New("", "something else uses the pod network's UDP port, %s", effect).
			WithRemedy("Give your own VPN or pod another port than %d and %d.", firewall.WireGuardPort, firewall.WireGuardPort6)
	default:
		p = problem.WireGuardDown.New("", "WireGuard cannot be set up, %s", effect)
	}
	if alone {
		p.Severity = problem.Warning
	}
	return problem.List{p}
}

// wireguardPeer is another node as a device knows it.
type wireguardPeer struct {
	key      wgtypes.Key
	endpoint netip.AddrPort
	share    netip.Prefix
}

func wireguardPeers(f family, peers []peer) ([]wireguardPeer, error) {
	var all []wireguardPeer
	var errs []error
	for _, p := range peers {
		if !p.share[f].IsValid() {
			continue
		}
		var data wireguardData
		if err := json.Unmarshal([]byte(p.data[f]), &data); err != nil {
			errs = append(errs, fmt.Errorf("node %s: WireGuard annotation %q: %w", p.node, p.data[f], err))
			continue
		}
		key, err := wgtypes.ParseKey(data.PublicKey)
		if err != nil || data.Port == 0 {
			errs = append(errs, fmt.Errorf("node %s: WireGuard annotation %q: needs a key and a port", p.node, p.data[f]))
			continue
		}
		all = append(all, wireguardPeer{key, netip.AddrPortFrom(p.public[f], data.Port), p.share[f]})
	}
	return all, errors.Join(errs...)
}

// planWireguard returns the changes that lead from have to want. The kernel follows a peer to another endpoint by itself, also one
// behind NAT, whose endpoint is not the one that its node announces. So only a peer that is not heard gets the announced one.
func planWireguard(have []wgtypes.Peer, want []wireguardPeer) []wgtypes.PeerConfig {
	known := make(map[wgtypes.Key]wgtypes.Peer)
	for _, h := range have {
		known[h.PublicKey] = h
	}
	alive := keepalive
	var changes []wgtypes.PeerConfig
	for _, p := range want {
		is, exists := known[p.key]
		delete(known, p.key)
		moved := is.Endpoint == nil || time.Since(is.LastHandshakeTime) > sessionLife && is.Endpoint.AddrPort() != p.endpoint
		sameSettings := is.PersistentKeepaliveInterval == alive && len(is.AllowedIPs) == 1 && is.AllowedIPs[0].String() == p.share.String()
		right := exists && !moved && sameSettings
		if right {
			continue
		}
		c := wgtypes.PeerConfig{
			PublicKey: p.key, PersistentKeepaliveInterval: &alive,
			ReplaceAllowedIPs: true, AllowedIPs: []net.IPNet{*ipNet(p.share)},
		}
		if moved {
			c.Endpoint = net.UDPAddrFromAddrPort(p.endpoint)
		}
		changes = append(changes, c)
	}
	for key := range known {
		changes = append(changes, wgtypes.PeerConfig{PublicKey: key, Remove: true})
	}
	return changes
}

// ensureWireguardKey reads the node's private key, and makes one when there is none.
func ensureWireguardKey(file string) (wgtypes.Key, error) {
	data, err := os.ReadFile(file)
	if err == nil {
		if key, err := wgtypes.ParseKey(strings.TrimSpace(string(data))); err == nil {
			return key, nil
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return wgtypes.Key{}, fmt.Errorf("read WireGuard key: %w", err)
	}
	key, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return wgtypes.Key{}, fmt.Errorf("make WireGuard key: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return wgtypes.Key{}, err
	}
	if err := atomicfile.Write(file, []byte(key.String()), 0o600); err != nil {
		return wgtypes.Key{}, fmt.Errorf("write WireGuard key: %w", err)
	}
	return key, nil
}
