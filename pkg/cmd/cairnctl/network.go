//go:build linux

package main

import (
	"context"
	"net"
	"path/filepath"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// overlap says which network of the machine overlaps one of its cluster, or returns "".
func (n node) overlap(st status.Status) string {
	member, err := membership.Load(filepath.Join(n.root, membership.Path))
	if err != nil || st.Role == roleWitness {
		return ""
	}
	return st.OverlapWith(slices.Concat(member.Settings.PodCIDRs, member.Settings.ServiceCIDRs))
}

// nameServers returns the machine's name servers.
func (n node) nameServers() []string {
	resolver, err := dns.ClientConfigFromFile(n.resolvConf)
	if err != nil {
		return nil
	}
	return resolver.Servers
}

// nameServerTimeout is how long the status waits for the machine's name servers.
const nameServerTimeout = time.Second

// silentNameServers returns the machine's name servers if none of them answers. Any answer counts, also a refusal.
func (n node) silentNameServers(ctx context.Context) []string {
	resolver, err := dns.ClientConfigFromFile(n.resolvConf)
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
