package machine

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/machine/commands"
)

// links connects this machine to each server, so that "cairnctl --node" reaches it. It needs no other process of the machine.
type links struct {
	site site

	mu     sync.Mutex
	states map[string]status.Link // by server
}

// run keeps the links until ctx ends.
func (l *links) run(ctx context.Context) {
	log := l.site.Log
	runner, linked := commands.Start(ctx, log)
	tunnel.RunLink(linked, tunnel.LinkOptions{Servers: l.servers, TLS: l.tls, Handler: runner, Report: l.report, Log: log})
}

// servers returns the API servers that the machine links to.
func (l *links) servers() []string {
	all, err := kubeclient.KnownServers(l.site.Membership)
	if err != nil {
		return nil // the machine has not joined yet
	}
	if l.site.Role == membership.Server { // its own API server is missing in the list while that restarts
		all = append(slices.DeleteFunc(all, isOwnAddress), layout.OwnAPIServer())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	states := map[string]status.Link{}
	for _, server := range all {
		states[server] = cmp.Or(l.states[server], status.Link{Server: server, Problem: status.Connecting})
	}
	l.states = states
	return all
}

// isOwnAddress reports whether host:port is on this machine.
func isOwnAddress(server string) bool {
	address, err := netip.ParseAddrPort(server)
	if err != nil {
		return false
	}
	own, _ := net.InterfaceAddrs() // none: the server gets two links
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr() == address.Addr()
	})
}

func (l *links) tls() (*tls.Config, error) {
	c, err := l.site.tls("kubelet-client", "server-ca")
	c.ServerName = "kubernetes" // a name in the certificate of every API server
	return c, err
}

func (l *links) report(server string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, wanted := l.states[server]; !wanted {
		return
	}
	state := status.Link{Server: server}
	if err != nil {
		state.Problem, state.Refused = plain(err.Error()), errors.Is(err, tunnel.ErrRefused)
	}
	l.states[server] = state
}

func (l *links) status() (all []status.Link) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, server := range slices.Sorted(maps.Keys(l.states)) {
		all = append(all, l.states[server])
	}
	return all
}
