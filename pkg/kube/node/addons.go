package node

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/addons/enabled"
	"github.com/cairn-os/cairn/pkg/kube/addons/netpol"
	"github.com/cairn-os/cairn/pkg/kube/addons/storage"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// runAddons runs the node's part of those add-ons that need a server, until ctx ends or the cluster has others.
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
	return parts.Wait()
}

// runPolicies enforces NetworkPolicies if the cluster has that add-on, until ctx ends or the cluster has other add-ons.
func (n *node) runPolicies(ctx context.Context) error {
	on, err := enabled.Await(ctx, n.network)
	if err != nil {
		return err
	}
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return on.Watch(ctx, n.network) })
	parts.Go(func() error {
		if on.Has(enabled.NetworkPolicy) {
			return n.policies.Run(ctx)
		}
		return netpol.Remove(ctx)
	})
	return parts.Wait()
}

// awaitPolicies returns when pods may start. If the add-on is off, a record cannot say whether there are policies.
func (n *node) awaitPolicies(ctx context.Context) {
	if on, err := enabled.Get(ctx, n.network); err != nil || on.Has(enabled.NetworkPolicy) {
		n.policies.Await(ctx)
	}
}

func (n *node) storageOptions() storage.Options {
	return storage.Options{
		Client: n.client, Node: n.Name, Server: n.Role == membership.Server,
		Dir: volumes.Dir, ListPath: volumes.ListPath, Socket: volumes.Socket, StagingLock: volumes.StagingLock, Log: n.log, Problems: n.Problems,
	}
}

// sweepTrash removes deleted volumes until ctx ends. It needs no API server: a full disk may be why none answers.
func (n *node) sweepTrash(ctx context.Context) error {
	var events sync.WaitGroup
	defer events.Wait()
	s := volumes.Sweeper{Log: n.log, Problems: n.Problems, RemovedEarly: func(d volumes.Directory) {
		events.Go(func() { n.reportRemoval(ctx, d) })
	}}
	s.Run(ctx)
	return nil
}

// reportRemoval writes the Event of a volume that has left the trash early. It keeps trying: a store on the same disk refuses Events until
// it has noticed the room.
func (n *node) reportRemoval(ctx context.Context, d volumes.Directory) {
	e := nodeevent.Event{Node: n.Name, Warning: true, Reason: "TrashRemovedEarly", At: time.Now(), Message: fmt.Sprintf(
		"The deleted volume %s of the claim %s was removed from the trash, because that ended a shortage of its disk.", d.Name, d.ClaimName())}
	_ = retry.Poll(ctx, 30*time.Second, func(ctx context.Context) bool { return nodeevent.Create(ctx, n.client, e) == nil }) // the log has it too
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
