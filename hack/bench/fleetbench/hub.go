package fleetbench

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cairn-os/cairn/hack/runner"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// hub is a hub that is on, and its administrator's client.
type hub struct {
	*runner.Native
	api client.Client
}

// startHub powers the hub on, and waits until it answers.
func (r *run) startHub(ctx context.Context) error {
	m, err := r.start(ctx, runner.NativeOptions{Name: "bench-hub", Address: netip.MustParsePrefix(hubAddress + "/24"), Config: []byte(runner.HubConfig)})
	if err != nil {
		return err
	}
	r.step.Update("wait until the hub answers")
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r.hub = &hub{Native: m}
	r.hub.api, err = runner.AccessHub(ctx, m, r.Built, r.Dir)
	return err
}

// register creates a Site for each key, as an approval would.
func (h *hub) register(ctx context.Context, keys []fleet.Key) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(16)
	for i, key := range keys {
		meta := fleet.Metadata{Name: fmt.Sprintf("shop-%05d", i), Namespace: "default", Labels: map[string]string{"region": fmt.Sprint("r", i%20)}}
		group.Go(func() error {
			return h.api.API.Do(ctx, kubeclient.Request{
				Method: http.MethodPost, Path: "/apis/" + fleet.Group + "/v1/namespaces/default/" + fleet.Resource,
				Body: map[string]any{"apiVersion": fleet.Group + "/v1", "kind": "Site", "metadata": meta, "spec": fleet.SiteSpec{Key: key.Fingerprint()}},
			}, nil)
		})
	}
	return group.Wait()
}

// hasReports returns an error unless the hub has stored the reports of that many sites.
func (h *hub) hasReports(ctx context.Context, want int) error {
	// The summaries come from the hub's memory, and are ahead of its writes.
	summaries, err := h.api.Summaries(ctx, "")
	if err == nil {
		err = count(summaries, want, overview.Online)
	}
	if err != nil {
		return err
	}
	return h.stores(ctx, want, overview.Online)
}

// hasTurns returns an error unless the hub has stored that so many sites are done with a rollout.
func (h *hub) hasTurns(ctx context.Context, want int) error {
	return h.stores(ctx, want, func(s fleet.Site) bool { return len(s.Status.Turns) > 0 && s.Status.Turns[0].State == fleet.TurnDone })
}

// stores reads the Sites in pages, and then pauses after a failure: each such list costs the hub a second or more.
func (h *hub) stores(ctx context.Context, want int, is func(fleet.Site) bool) error {
	var all []fleet.Site
	for query := (url.Values{"limit": {"500"}}); ; {
		var list struct {
			Metadata struct{ Continue string }
			Items    []fleet.Site
		}
		if err := h.api.API.Do(ctx, kubeclient.Request{Path: "/apis/" + fleet.Group + "/v1/" + fleet.Resource, Query: query}, &list); err != nil {
			return err
		}
		if all = append(all, list.Items...); list.Metadata.Continue == "" {
			break
		}
		query.Set("continue", list.Metadata.Continue)
	}
	if err := count(all, want, is); err != nil {
		return errors.Join(err, retry.Pause(ctx, 15*time.Second))
	}
	return nil
}

func count(sites []fleet.Site, want int, is func(fleet.Site) bool) error {
	n := 0
	for _, s := range sites {
		if is(s) {
			n++
		}
	}
	if n != want {
		return fmt.Errorf("only %d of %d", n, want)
	}
	return nil
}
