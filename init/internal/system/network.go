package system

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/boot/network"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/ownaddress"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
)

// leaseDir keeps the last DHCP leases for a boot without a DHCP server.
const leaseDir = layout.StateDir + "/network"

// keeper is the running network. A nil *keeper has not been started.
type keeper struct {
	network *network.Network
	end     func()
}

// addresses returns the node's addresses and their links.
func (k *keeper) addresses() []status.Address {
	if k == nil {
		return nil
	}
	links := linkNames()
	var all []status.Address
	for _, p := range k.network.Addresses() {
		all = append(all, status.Address{Link: links[p.Addr()], Prefix: p.String()})
	}
	return all
}

// interfaces returns the state of the managed interfaces.
func (k *keeper) interfaces() status.Interfaces {
	if k == nil {
		return nil
	}
	return k.network.Interfaces()
}

// timeServers returns the time servers that DHCP named.
func (k *keeper) timeServers() []string {
	if k == nil {
		return nil
	}
	var all []string
	for _, a := range k.network.NTPServers() {
		all = append(all, a.String())
	}
	return all
}

// linkNames maps the machine's addresses to the names of their links.
func linkNames() map[netip.Addr]string {
	names := map[netip.Addr]string{}
	links, err := net.Interfaces()
	if err != nil {
		return names // no names of links
	}
	for _, link := range links {
		addrs, err := link.Addrs()
		if err != nil {
			continue
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				names[p.Addr()] = link.Name
			}
		}
	}
	return names
}

func (k *keeper) stop() {
	if k != nil {
		k.end()
	}
}

// loadFirewall closes the machine before its network starts. A machine whose firewall fails starts without it: its owner must be able
// to reach it.
func (m *machine) loadFirewall(ctx context.Context) error {
	settings := m.config.Cairn.Network.Firewall
	if settings.Disabled {
		m.log.Print("the configuration turns the firewall off: every device of the network reaches pods and Services")
		return nil
	}
	rules := firewall.Rules{Role: membership.Role(role(m.config)), Open: settings.Open}
	if m.config.Cairn.Netboot.Enabled { // nodes may wait for their addresses from this one
		rules.Open = slices.Concat(rules.Open, firewall.Netboot())
	}
	rules.Open = slices.Concat(rules.Open, firewall.Hub(m.config.Cairn.Hub.Port))
	if member, err := membership.Load(membership.Path); err == nil {
		rules.Services = member.Settings.ServiceCIDRs
	}
	const file = layout.RunDir + "/firewall.nft"
	err := os.WriteFile(file, []byte(rules.String()), 0o644)
	if err == nil {
		err = m.commands.run(ctx, "/usr/sbin/nft", "-f", file)
	}
	if err != nil {
		return fmt.Errorf("NO FIREWALL, every device of the network reaches this machine's ports and pods: %w", err)
	}
	return nil
}

// startNetwork starts the network and waits for the first address. After networkTimeout the boot goes on without one: pods
// whose images are on the disk don't need it, and it may come later.
func (m *machine) startNetwork(ctx context.Context) error {
	n, err := network.New(m.config.Cairn.Network, network.Options{
		Logger: consoleLogger(m.log.Printf), Hostname: m.hostname, FallbackDNS: m.config.Cairn.DNSNameservers,
		LeaseDir: leaseDir, AddressFile: ownaddress.Path, WiFi: len(m.config.Cairn.WiFi) > 0,
	})
	if err != nil {
		return err
	}
	// Not the phase's context: the network runs until shutdown.
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	done := guard.Go(m.log.Printf, "network", func() error { n.Run(running); return nil })
	k := &keeper{network: n, end: func() { stop(); <-done }}
	m.mu.Lock()
	m.network = k
	m.mu.Unlock()
	waiting, cancel := context.WithTimeout(ctx, networkTimeout)
	defer cancel()
	if err := n.Wait(waiting); err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("no network after %v, the boot continues without: %w", networkTimeout, err)
		}
		return err
	}
	if member, err := membership.Load(membership.Path); err == nil {
		warnOfOverlap(m.log.Printf, n.Addresses(), slices.Concat(member.Settings.PodCIDRs, member.Settings.ServiceCIDRs))
	} else {
		warnOfOverlap(m.log.Printf, n.Addresses(), m.config.Cairn.Networks())
	}
	return nil
}

func warnOfOverlap(logf guard.Logf, lans, cluster []netip.Prefix) {
	for _, lan := range lans {
		if text := config.Overlap(lan, cluster); text != "" {
			logf("warning: %s", text)
		}
	}
}

// consoleLogger returns a logger that prints on the console.
func consoleLogger(logf guard.Logf) *slog.Logger {
	drop := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(lineWriter(logf), &slog.HandlerOptions{ReplaceAttr: drop}))
}

// lineWriter passes the lines of a slog handler, one per call, to a Logf.
type lineWriter guard.Logf

func (w lineWriter) Write(p []byte) (int, error) {
	w("network: %s", trimLine(p))
	return len(p), nil
}

func trimLine(p []byte) []byte {
	if n := len(p); n > 0 && p[n-1] == '\n' {
		return p[:n-1]
	}
	return p
}
