package site

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
)

// Bundles takes the hub's bundles into the cluster. Package trial takes the config from there to each machine, and the control plane applies
// the manifests.
type Bundles struct {
	Admin kubeclient.Access
	Fleet config.Fleet

	mu    sync.Mutex // guards offer
	offer offer
}

// offer is the last bundle that the hub has sent. It has its parts only until the cluster has them.
type offer struct {
	name string
	bundle.Signed
}

func (b *Bundles) offered() offer {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.offer
}

func (b *Bundles) keep(o offer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.offer = o
}

// bundlesRefused returns why a machine takes no bundles, or "".
func bundlesRefused(f config.Fleet) string {
	switch {
	case f.Allowed() == config.AllowView:
		return "its cairn.fleet.allow is view"
	case len(f.Signers) == 0:
		return "it has no cairn.fleet.signers"
	}
	return ""
}

// ServeHTTP answers fleet.BundlePath. It asks for the parts only of a bundle that it would take, and lacks.
func (b *Bundles) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o := offer{name: fleet.Cut(r.URL.Query().Get(fleet.BundleParameter), maxTarget)}
	if json.NewDecoder(http.MaxBytesReader(w, r.Body, bundle.MaxJSON)).Decode(&o.Signed) != nil {
		http.Error(w, "that is no bundle", http.StatusBadRequest)
		return
	}
	head, err := o.Verify(b.Fleet.Signers)
	if err != nil || bundlesRefused(b.Fleet) != "" { // Follow tells why
		b.keep(offer{o.name, o.Only()})
		return
	}
	if b.keep(o); o.Whole(head) {
		return
	}
	var stored bundle.Secret
	api, err := b.Admin()
	if err == nil {
		stored, err = bundle.Load(r.Context(), api, bundle.ServersSecret)
	}
	switch {
	case err != nil:
		http.Error(w, errNoAPI.Error(), http.StatusServiceUnavailable)
	case !o.Same(stored.Data) && outdated(head, stored.Data) == "":
		w.WriteHeader(fleet.StatusSendParts)
	}
}

// outdated returns why a bundle must not replace the one that the cluster has, or "".
func outdated(h bundle.Head, have bundle.Signed) string {
	if before, err := have.Head(); err == nil && h.Serial < before.Serial {
		return fmt.Sprintf("it has a newer bundle, of %s; push this one again", time.Unix(before.Serial, 0).UTC().Format(time.DateTime))
	}
	return ""
}

// Follow is a Follower.
func (b *Bundles) Follow(ctx context.Context, s fleet.Standing) (fleet.Progress, error) {
	t := s.Order.Bundle
	if t.Target == "" {
		return fleet.Progress{}, nil
	}
	if why := bundlesRefused(b.Fleet); why != "" {
		return t.Answer(fleet.PhaseRefused, why), nil
	}
	api, err := b.Admin()
	if err != nil {
		return fleet.Progress{}, err
	}
	stored, err := bundle.Load(ctx, api, bundle.ServersSecret)
	if err != nil {
		return fleet.Progress{}, err
	}
	have, _ := bundle.EditionIn(stored.Data) // there is none at first
	switch {
	case t.Hold && have.Name != t.Target:
		return fleet.Progress{}, nil
	case t.Hold: // it has begun
		return b.advance(ctx, api, t, have)
	}
	want := bundle.Edition{Signed: have.Signed, Name: t.Target, Attempt: t.Attempt}
	if o := b.offered(); o.name == t.Target {
		want.Signed = o.Signed
	} else if have.Name != t.Target {
		return t.Answer(fleet.PhasePreparing, "it downloads the bundle"), nil
	}
	head, err := want.Verify(b.Fleet.Signers)
	if err != nil {
		return t.Answer(fleet.PhaseFailed, err.Error()), nil
	}
	if why := outdated(head, have.Signed); why != "" {
		return t.Answer(fleet.PhaseRefused, why), nil
	}
	if want.Values = valuesOf(s, head); want.Revision() == have.Revision() {
		return b.advance(ctx, api, t, have)
	}
	return b.begin(ctx, api, t, want, head)
}

// valuesOf returns only the labels that the bundle names, so that the change of another one changes nothing.
func valuesOf(s fleet.Standing, h bundle.Head) bundle.Values {
	v := bundle.Values{Site: s.Name, Labels: map[string]string{}}
	for _, key := range h.Labels {
		if value, ok := s.Labels[key]; ok {
			v.Labels[key] = fleet.Cut(value, 2*maxTarget) // too long for a label, so that it is refused
		}
	}
	return v
}

// begin checks all of an edition, and only then gives it to the servers.
func (b *Bundles) begin(ctx context.Context, api kubeclient.Client, t fleet.Task, e bundle.Edition, head bundle.Head) (fleet.Progress, error) {
	if !e.Whole(head) {
		stored, err := bundle.Load(ctx, api, bundle.WholeSecret)
		if e.Signed = e.WithPartsOf(stored.Data); err != nil || !e.Whole(head) {
			return t.Answer(fleet.PhasePreparing, "it downloads the bundle"), err
		}
	}
	for part := range head.Parts {
		files, err := e.Open(head, part, e.Values)
		if err == nil {
			_, err = files.Config(part)
		}
		if err != nil {
			return t.Answer(fleet.PhaseFailed, err.Error()), nil
		}
	}
	if err := bundle.Store(ctx, api, bundle.WholeSecret, e.Only(bundle.Manifests, bundle.Servers, bundle.Agents)); err != nil {
		return fleet.Progress{}, err
	}
	if err := bundle.Store(ctx, api, bundle.ServersSecret, e.Data(bundle.Servers)); err != nil {
		return fleet.Progress{}, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.offer.Same(e.Signed) {
		b.offer.Signed = e.Only()
	}
	return t.Answer(fleet.PhaseApplying, ""), nil
}
