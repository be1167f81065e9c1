package inspect

import (
	"context"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
)

// overlap says which network of the machine overlaps one of its cluster, or returns "".
func (i *Inspector) overlap(st status.Status) string {
	member, err := membership.Load(i.path(membership.Path))
	if err != nil || st.Role == config.RoleWitness {
		return ""
	}
	return st.OverlapWith(slices.Concat(member.Settings.PodCIDRs, member.Settings.ServiceCIDRs))
}

// nameServers returns the machine's name servers.
func (i *Inspector) nameServers() []string {
	resolver, err := dns.ClientConfigFromFile(i.paths.ResolvConf)
	if err != nil {
		return nil
	}
	return resolver.Servers
}

// nameServerTimeout is how long the status waits for the machine's name servers.
const nameServerTimeout = time.Second

// silentNameServers returns the machine's name servers if none of them answers. Any answer counts, also a refusal.
func (i *Inspector) silentNameServers(ctx context.Context) []string {
	resolver, err := dns.ClientConfigFromFile(i.paths.ResolvConf)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, nameServerTimeout)
	defer cancel()
	results := make(chan error, len(resolver.Servers))
	for _, server := range resolver.Servers {
		go func() {
			_, err := dns.ExchangeContext(ctx, new(dns.Msg).SetQuestion(".", dns.TypeNS), net.JoinHostPort(server, resolver.Port))
			results <- err
		}()
	}
	for range resolver.Servers {
		if <-results == nil {
			return nil
		}
	}
	return resolver.Servers
}

// serversElsewhere returns the addresses at which a machine that is cut off knows its servers, if none of them is in one of its
// networks. After a new router that is so.
func (i *Inspector) serversElsewhere(st status.Status) []string {
	if !cutOff(st) || linked(st) {
		return nil
	}
	path := i.path(membership.Path)
	servers, err := balancer.Kept(filepath.Join(filepath.Dir(path), balancer.FileName))
	if m, loadErr := membership.Load(path); err != nil && loadErr == nil { // a witness has no balancer
		servers = m.Servers
	}
	if st.Role == string(membership.Server) && len(servers) < 2 { // it needs nobody
		return nil
	}
	var elsewhere []string
	for _, server := range servers {
		host, _, _ := net.SplitHostPort(server)
		address, err := netip.ParseAddr(host)
		near := slices.ContainsFunc(st.Addresses, func(own status.Address) bool {
			network, _ := netip.ParsePrefix(own.Prefix)
			return network.Contains(address)
		})
		if near {
			return nil
		}
		if err == nil {
			elsewhere = append(elsewhere, host)
		}
	}
	return elsewhere
}
