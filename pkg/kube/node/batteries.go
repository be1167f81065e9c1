package node

import (
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/kube/battery/enabled"
	"github.com/cairn-os/cairn/pkg/kube/battery/netpol"
	"github.com/cairn-os/cairn/pkg/kube/battery/storage"
)

// runBatteries runs the node's part of the batteries that the cluster has, until ctx ends or the cluster has others.
func (n *node) runBatteries(ctx context.Context) error {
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
		parts.Go(func() error { storage.Run(ctx, n.client, n.Name); return nil })
	}
	parts.Go(func() error {
		if on.Has(enabled.NetworkPolicy) {
			return n.policies.Run(ctx)
		}
		return netpol.Remove(ctx)
	})
	return parts.Wait()
}
