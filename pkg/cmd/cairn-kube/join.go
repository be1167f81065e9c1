package main

import (
	"context"
	"crypto/tls"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"k8s.io/component-base/version"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/nodecert"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config/change"
	"github.com/cairn-os/cairn/pkg/layout"
)

// addressPause is how often a machine without an address looks for one.
const addressPause = time.Second

// runJoin makes the machine a member of a cluster and ends; on a witness, which has no other part that could, it goes on
// and renews the store's certificate.
func (d *daemon) runJoin(ctx context.Context) error {
	_, err := membership.Load(membership.Path)
	d.member = err == nil
	if !d.member {
		d.awaitClock(ctx)
	}
	d.problems.Set("settings", change.Ignored("/", d.cfg)...)
	o, err := d.joiner(ctx)
	if err != nil {
		return err
	}
	if err := o.Run(ctx); err != nil {
		return err // also when it was told to stop: what waits for it must not start
	}
	d.problems.Set("settings", change.Ignored("/", d.cfg)...) // it may have joined meanwhile
	d.status("")
	if err := d.ready(); err != nil || o.Role != membership.Witness {
		return err
	}
	return d.keepStoreCertificate(ctx, join.Renewer{Machine: o.Machine, Servers: d.servers})
}

func (d *daemon) joiner(ctx context.Context) (join.Joiner, error) {
	addresses, err := d.awaitAddresses(ctx)
	if err != nil {
		return join.Joiner{}, err
	}
	c := d.cfg.Cairn.Cluster
	role := membership.RoleOf(membership.Path, membership.Role(d.cfg.EffectiveRole()))
	o := join.Joiner{
		Machine:   join.Machine{Role: role, Node: d.name, Dir: layout.StateDir, Floor: d.floor, Life: c.Life(), Log: d.log},
		ServerURL: d.cfg.Cairn.ServerURL, Token: d.cfg.Cairn.Token, Addresses: addresses,
		SANs:     slices.Concat(nodeaddress.Names(d.name), c.TLSSANs),
		Settings: change.Settings(d.cfg, role), Version: version.Get().GitVersion, Clock: newMachineClock(), Status: d.status,
	}
	o.ObtainNode = func(ctx context.Context, bootstrap tls.Certificate, servers []string, s membership.Settings) error {
		return d.obtainNode(ctx, bootstrap, servers, s)
	}
	return o, nil
}

// awaitAddresses waits until the machine has an address: what joins without one could not be reached. A machine that is
// a member already does not wait, for a cable that is pulled at boot.
func (d *daemon) awaitAddresses(ctx context.Context) ([]netip.Addr, error) {
	for said := ""; ; {
		addresses, err := d.addresses()
		if d.member && errors.Is(err, nodeaddress.ErrNone) {
			return nil, nil
		}
		if !errors.Is(err, nodeaddress.ErrNone) {
			return addresses, err
		}
		if err.Error() != said {
			said = err.Error()
			d.log.Warn("waiting for an address", "error", err)
			d.status(said)
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(addressPause):
		}
	}
}

// obtainNode gets an agent's certificates from the first server that gives them.
func (d *daemon) obtainNode(ctx context.Context, bootstrap tls.Certificate, servers []string, s membership.Settings) error {
	var problems []error
	for _, server := range servers {
		_, err := nodecert.Ensure(ctx, nodecert.Options{
			Node: d.name, Dir: layout.AgentTLSDir, Server: "https://" + server,
			Addresses: func() ([]netip.Addr, error) {
				all, err := d.addresses()
				if err != nil {
					return nil, err
				}
				return nodeaddress.Choose(all, s.PodCIDRs)
			},
			Bootstrap: func(context.Context) (tls.Certificate, error) { return bootstrap, nil },
			Floor:     d.floor, Log: d.log,
		})
		// A denial is the whole cluster's answer. In the status, the errors of other servers would leave no room for its reason.
		if err == nil || errors.Is(err, nodecert.ErrDenied) || ctx.Err() != nil {
			return err
		}
		problems = append(problems, err)
	}
	return errors.Join(problems...)
}

// keepStoreCertificate renews a witness's certificate in time until ctx ends, and follows when the cluster's CAs are
// replaced.
func (d *daemon) keepStoreCertificate(ctx context.Context, r join.Renewer) error {
	var renewing sync.Mutex
	renew := func(ctx context.Context) (bool, error) {
		renewing.Lock()
		defer renewing.Unlock()
		return r.RenewStore(ctx)
	}
	var following sync.WaitGroup
	defer following.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	following.Go(func() {
		r.Follow(ctx, func(ctx context.Context) error {
			_, err := renew(ctx)
			return err
		})
	})
	tick := time.NewTicker(pki.Interval(r.Life))
	defer tick.Stop()
	said := ""
	for {
		if _, err := membership.Load(membership.Path); err != nil {
			return err
		}
		renewed, err := renew(ctx)
		switch {
		case renewed:
			d.log.Info("the store's certificate was renewed")
			d.status("")
			said = ""
		case err != nil && err.Error() != said && ctx.Err() == nil:
			said = err.Error()
			d.log.Error("the store's certificate is not renewed", "error", err)
			d.status("the store's certificate is not renewed: " + said)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// servers are those that the machine knows, and the one that the configuration names: all the others may have been
// replaced meanwhile.
func (d *daemon) servers() []string {
	var all []string
	if m, err := membership.Load(membership.Path); err == nil {
		all = m.Servers
	} else {
		d.log.Error("the cluster's servers are not known", "error", err)
	}
	joined := d.cfg.Cairn.Server()
	if joined == "" || slices.Contains(all, joined) {
		return all
	}
	return append(slices.Clone(all), joined)
}
