package node

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/offline"
	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
)

// How long a node waits for a server before it starts from its record. On a server, pods would slow down the start of its own control plane.
const agentPatience, serverPatience = 15 * time.Second, 45 * time.Second

func (n *node) offlineOptions() offline.Options {
	o := offline.Options{
		Files: offline.Files{
			Node: n.Name, CAFile: pki.CertFile(n.TLSDir, pki.ServerCA), RunDir: n.RunDir, Disk: filepath.Join(n.StateDir, offline.FileName), Keep: n.Record,
		},
		Client: n.client, PodsDir: filepath.Join(n.KubeletDir, "pods"), Patience: agentPatience, Admitted: n.admitted,
		AwaitAddresses: n.awaitNodeIPs, Problems: n.Problems, Log: n.log,
		ServerReady: func() bool { return serverReady(n.balancer) },
		Disconnect:  func() { n.balancer.Disconnect("the node's record answers") },
		Removed:     func() bool { return join.Removed(filepath.Dir(n.StateDir)) },
		Reserve:     func(pods podaddress.ByPod) error { return podaddress.Reserve(podaddress.Dir, pods) },
	}
	if !slices.ContainsFunc(arguments(n.KubeletArgs), func(a string) bool { return strings.HasPrefix(a, "--node-ip=") }) {
		o.Addresses = n.addresses
	}
	if n.Role == membership.Server {
		o.Patience = serverPatience
	}
	return o
}

// postponeReadiness keeps init from restarting a node that runs from its record, which is not ready until a server returns. During a
// restart, pods with a NetworkPolicy get no new connections. A kubelet that hangs is still restarted.
func (n *node) postponeReadiness(ctx context.Context) error {
	const extension = 30 * time.Minute
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.admitted:
			<-ctx.Done()
		case <-time.After(time.Minute):
			check, cancel := context.WithTimeout(ctx, time.Minute)
			if n.startedOffline() && Alive(check) == nil {
				n.ExtendTimeout(extension)
			}
			cancel()
		}
	}
}

// startedOffline reports whether the node has started from its record.
func (n *node) startedOffline() bool {
	select {
	case <-n.offline.Offline():
		return true
	default:
		return false
	}
}
