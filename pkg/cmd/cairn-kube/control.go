package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/approver"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/split"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/addons"
	"github.com/cairn-os/cairn/pkg/kube/control"
	"github.com/cairn-os/cairn/pkg/kube/control/deadpods"
	"github.com/cairn-os/cairn/pkg/kube/control/machines"
	"github.com/cairn-os/cairn/pkg/kube/control/nodes"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/rollout"
	"github.com/cairn-os/cairn/pkg/usertext/pemtext"
)

func (d *daemon) controlOptions(m *membership.Membership) (control.Options, error) {
	o := control.DefaultOptions(m.Node)
	c := d.cfg.Cairn.Cluster
	o.Settings, o.Joined, o.FormerIdentities = m.Settings, !m.Founded, m.FormerIdentities
	o.Interface, o.NodeIPs, o.SANs = c.NodeInterface, c.NodeIPs(), slices.Concat(c.TLSSANs, c.ExternalIP)
	o.Life, o.ClockFloor = c.Life(), d.floor
	o.Arguments = control.Arguments{APIServer: c.KubeAPIServerArgs, ControllerManager: c.KubeControllerManagerArgs, Scheduler: c.KubeSchedulerArgs}
	o.CIS = c.Profile == config.ProfileCIS
	o.HubPort = d.cfg.Cairn.Hub.Port
	o.Audit = c.Audit || o.CIS || o.HubPort != 0
	o.PodSecurity = cmp.Or(c.PodSecurity, o.PodSecurity)
	store := d.cfg.Cairn.Datastore
	if store.Kind() != config.Own {
		o.StoreSocket = ""
	}
	if servers := store.EtcdServers(); servers != nil { // an SQL database is served by the store, as its own data would be
		o.Etcd = control.Etcd{
			Servers: servers, CAFile: pemtext.Path(store.CAFile), CertFile: pemtext.Path(store.CertFile), KeyFile: pemtext.Path(store.KeyFile),
		}
	}
	var err error
	if o.Identity, err = join.Identity(layout.StateDir); err != nil {
		return o, err
	}
	if m.Founded {
		o.Founding = &control.Founding{Token: d.cfg.Cairn.Token, AgentToken: d.cfg.Cairn.AgentToken, Follow: d.followFlannel}
	}
	o.Controllers = []control.Controller{
		{Name: "nodes", Run: func(ctx context.Context, client kubernetes.Interface) error { return d.keepNodes(ctx, client, o) }},
		{Name: "upgrades", Run: func(ctx context.Context, client kubernetes.Interface) error { return d.rollOut(ctx, client, o) }},
		{Name: "dead pods", Run: func(ctx context.Context, client kubernetes.Interface) error { return deadpods.Run(ctx, client, d.log) }},
		{Name: "approver", Run: func(ctx context.Context, client kubernetes.Interface) error { return d.approve(ctx, client, o) }},
	}
	if o.StoreSocket != "" {
		o.Controllers = append(o.Controllers, control.Controller{Name: "witnesses", Run: func(ctx context.Context, client kubernetes.Interface) error {
			return d.sweepWitnesses(ctx, client, o.StoreSocket)
		}})
	}
	extension := &addons.Server{Cluster: c, Settings: m.Settings, Node: o.Node, Dir: o.DataDir, Registries: d.currentRegistries, Log: d.log}
	o.Extension, o.Controllers = extension, append(o.Controllers, extension.Controllers()...)
	if c.VirtualIP != "" {
		o.SANs = append(o.SANs, c.VirtualIP)
		o.VirtualIP, _ = netip.ParseAddr(c.VirtualIP) // config has checked it
	}
	if o.Images, err = d.imageCache(o.Node); err != nil {
		return o, err
	}
	o.Status, o.Problems = d.status, d.problems
	o.Trial = slotTrial(initctl.Client{Path: initctl.Path})
	return o, nil
}

// followFlannel restarts the node if it has started with another pod network than the cluster's.
func (d *daemon) followFlannel(ctx context.Context, client kubernetes.Interface) error {
	changed, err := join.AdoptFlannel(ctx, client, membership.Path)
	if !changed {
		return err
	}
	d.log.Warn("this server had lost its cluster's settings; the node restarts with the cluster's pod network")
	return initctl.Client{Path: initctl.Path}.Do(ctx, initctl.Request{Verb: initctl.VerbRestart, Process: "node"})
}

// slotTrial is what init knows of the running slot.
func slotTrial(init initctl.Client) control.Trial {
	return control.Trial{
		On: func(ctx context.Context) (bool, error) {
			st, err := init.Status(ctx)
			return st.Slot.State == status.SlotTrial, err
		},
		Restart: func(ctx context.Context) error {
			return init.Do(ctx, initctl.Request{Verb: initctl.VerbRestart, Process: "control"})
		},
	}
}

// witnessInterval is how often the records of witnesses are compared with the store's members.
const witnessInterval = 10 * time.Minute

// sweepWitnesses forgets the witnesses that are no members any more, so that their certificates are not renewed.
func (d *daemon) sweepWitnesses(ctx context.Context, client kubernetes.Interface, socket string) error {
	members := storeapi.Open(socket)
	defer members.Close()
	tick := time.NewTicker(witnessInterval)
	defer tick.Stop()
	for {
		status, err := members.Status(ctx)
		if err == nil && status.Quorum && len(status.Members) > 0 {
			var names []string
			for _, m := range status.Members {
				names = append(names, m.Name)
			}
			err = join.ForgetWitnesses(ctx, client, names)
		}
		if err != nil && ctx.Err() == nil {
			d.log.Warn("witnesses not compared with the store's members", "error", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func dynamicClient(o control.Options) (dynamic.Interface, error) {
	config, err := o.AdminConfig()
	if err != nil {
		return nil, err
	}
	return dynamic.NewForConfig(config)
}

// keepNodes keeps labels, taints and the store's members as the Nodes say.
func (d *daemon) keepNodes(ctx context.Context, client kubernetes.Interface, o control.Options) error {
	objects, err := dynamicClient(o)
	if err != nil {
		return err
	}
	approvals := machines.New(machines.Options{Client: client, Dynamic: objects, Log: d.log})
	settings := nodes.Options{Client: client, Node: o.Node, Withdraw: approvals.Withdraw, Log: d.log}
	if settings.Predecessors, err = split.Predecessors(layout.StateDir); err != nil {
		return err
	}
	if o.StoreSocket != "" {
		members := storeapi.Open(o.StoreSocket)
		defer members.Close()
		settings.Store = members
	}
	err = nodes.New(settings).Run(ctx)
	if errors.Is(err, nodes.ErrHandOver) {
		err = fmt.Errorf("%w: %w", control.ErrHandOver, err)
	}
	return err
}

// rollOut brings the machines to the versions that Upgrades want. What a channel names this machine's cairnd reads, which
// has the trusted keys and the way to the outside.
func (d *daemon) rollOut(ctx context.Context, client kubernetes.Interface, o control.Options) error {
	objects, err := dynamicClient(o)
	if err != nil {
		return err
	}
	settings := rollout.Options{Client: client, Dynamic: objects, Channel: machineapi.NewClient(machineapi.Path).Channel, Log: d.log}
	if o.StoreSocket != "" {
		members := storeapi.Open(o.StoreSocket)
		defer members.Close()
		settings.Store = members.Status
	}
	return rollout.New(settings).Run(ctx)
}

// approve gives machines the certificates of their Nodes.
func (d *daemon) approve(ctx context.Context, client kubernetes.Interface, o control.Options) error {
	networks := slices.Concat(o.Settings.PodCIDRs, o.Settings.ServiceCIDRs)
	return approver.New(approver.Options{Client: client, Cluster: networks, Log: d.log}).Run(ctx)
}
