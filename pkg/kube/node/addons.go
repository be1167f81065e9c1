package node

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/addons/enabled"
	"github.com/cairn-os/cairn/pkg/kube/addons/netpol"
	"github.com/cairn-os/cairn/pkg/kube/addons/storage"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// runAddons runs the node's part of the add-ons that the cluster has, until ctx ends or the cluster has others.
func (n *node) runAddons(ctx context.Context) error {
	on, err := enabled.Await(ctx, n.client)
	if err != nil {
		return err
	}
	if on.Has(enabled.DNS) { // the process has ended if it was off before
		if err := (initctl.Client{Path: initctl.Path}).Do(ctx, initctl.Request{Verb: initctl.VerbStart, Process: "dns"}); err != nil {
			n.log.Warn("dns not started", "error", err)
		}
	}
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return on.Watch(ctx, n.client) })
	if on.Has(enabled.Storage) {
		parts.Go(func() error { return n.storage.Run(ctx) })
	} else if err := volumes.Retire(volumes.ListPath); err != nil {
		n.log.Warn("list of volumes not cleared", "error", err)
	}
	parts.Go(func() error {
		if on.Has(enabled.NetworkPolicy) {
			return n.policies.Run(ctx)
		}
		return netpol.Remove(ctx)
	})
	return parts.Wait()
}

func (n *node) storageOptions() storage.Options {
	return storage.Options{
		Client: n.client, Node: n.Name, Server: n.Role == membership.Server,
		Dir: volumes.Dir, ListPath: volumes.ListPath, Socket: volumes.Socket, Log: n.log,
	}
}

// sweepTrash removes deleted volumes until ctx ends. It needs no API server: a full disk may be why none answers.
func (n *node) sweepTrash(ctx context.Context) error {
	volumes.KeepSweeping(ctx, n.log)
	return nil
}

// awaitNames returns when this machine's DNS knows the cluster's Services, or after 15 s. Pods would start a moment earlier otherwise, and
// many programs end if their first query fails.
func awaitNames(ctx context.Context, log *slog.Logger, client kubernetes.Interface, s membership.Settings) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	if on, err := enabled.Get(ctx, client); err != nil || !on.Has(enabled.DNS) {
		return // a new cluster has no pods yet
	}
	query := new(dns.Msg).SetQuestion("kubernetes.default.svc."+s.ClusterDomain+".", dns.TypeA)
	if err := retry.Poll(ctx, 50*time.Millisecond, func(ctx context.Context) bool {
		answer, err := dns.ExchangeContext(ctx, query, netip.AddrPortFrom(s.DNSIPs()[0], 53).String())
		return err == nil && answer.Rcode == dns.RcodeSuccess
	}); err != nil {
		log.Warn("pods start before names resolve; see 'cairnctl logs dns'")
	}
}
