package node

import (
	"context"
	"crypto/tls"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/discovery"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// searchInterval is how often an agent without a server looks for one. After searchEagerly it looks six times less often: then the
	// server is probably off, or elsewhere.
	searchInterval, searchEagerly = 5 * time.Second, 10 * time.Minute
	// handshakeTime is how long a host may take to show that it is a server of this cluster.
	handshakeTime = 4 * time.Second
)

// searchServers looks for servers with new addresses whenever no known one is ready, until ctx ends.
func (n *node) searchServers(ctx context.Context) error {
	lastReady := time.Now()
	for pause := searchInterval; retry.Pause(ctx, pause) == nil; {
		if serverReady(n.balancer) {
			lastReady, pause = time.Now(), searchInterval
			continue
		}
		if time.Since(lastReady) > searchEagerly {
			pause = 6 * searchInterval
		}
		known := n.servers.get()
		found := n.ownServers(ctx, slices.DeleteFunc(discovery.Find(ctx, layout.APIPort), func(a string) bool { return slices.Contains(known, a) }))
		if len(found) == 0 {
			continue
		}
		n.log.Info("servers found at new addresses", "servers", found)
		if err := n.setServers(slices.Concat(known, found)); err != nil { // the cluster's own list replaces this one soon
			n.log.Error("apiservers' addresses not kept", "servers", found, "error", err)
		}
	}
	return nil
}

// ownServers returns the candidates that have a certificate of this cluster's API servers. It asks all at once, and shows them no
// certificate of its own.
func (n *node) ownServers(ctx context.Context, candidates []string) []string {
	config, err := n.serverTLS()
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTime)
	defer cancel()
	proven := make([]string, len(candidates))
	var asking sync.WaitGroup
	for i, address := range candidates {
		asking.Go(func() {
			if conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address); err == nil {
				proven[i] = address
				_ = conn.Close() // nothing was sent
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(proven, func(address string) bool { return address == "" })
}
