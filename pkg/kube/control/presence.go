package control

import (
	"context"
	"fmt"
	"slices"
	"sync"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	informers "k8s.io/client-go/informers/coordination/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/cluster/presence"
	"github.com/cairn-os/cairn/pkg/linux/ping"
)

// newPresence returns the monitor of the other machines. Each server has one, so that it knows whom it has heard when it takes the lead.
func (p *plane) newPresence() *presence.Monitor {
	others := func() []string {
		return slices.DeleteFunc(p.nodes.names(), func(name string) bool { return name == p.options.Node })
	}
	return presence.New(presence.Options{Others: others, Addresses: p.nodes.addresses, Ping: ping.All, Log: p.log})
}

// runPresence runs the monitor, and tells it of the renewals of the kubelets' Leases and of the controllers' Lease.
func (p *plane) runPresence(ctx context.Context) error {
	renewed := func(o any) {
		l, ok := o.(*coordinationv1.Lease)
		if !ok || l.Spec.RenewTime == nil || l.Spec.HolderIdentity == nil {
			return
		}
		node := l.Name // a kubelet can write any holder, but only into the Lease with its name
		if l.Namespace == leaseNamespace {
			node = nodeOfHolder(*l.Spec.HolderIdentity)
		}
		p.presence.Renewed(node, l.Namespace+"/"+l.Name, l.Spec.RenewTime.Time)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for namespace, selector := range map[string]string{corev1.NamespaceNodeLease: "", leaseNamespace: "metadata.name=" + leaseName} {
		leases := informers.NewFilteredLeaseInformer(p.client, namespace, 0, nil, func(o *metav1.ListOptions) { o.FieldSelector = selector })
		if _, err := leases.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: renewed, UpdateFunc: func(_, o any) { renewed(o) }}); err != nil {
			return fmt.Errorf("watch Leases: %w", err)
		}
		running.Go(func() { leases.RunWithContext(ctx) })
	}
	return p.presence.Run(ctx)
}
