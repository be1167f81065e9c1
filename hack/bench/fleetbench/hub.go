package fleetbench

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cairn-os/cairn/hack/runner"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
)

// hub is a hub that is on, and its administrator's client.
type hub struct {
	*runner.Native
	api client.Client
}

// startHub powers the hub on, and waits until it answers.
func (r *run) startHub(ctx context.Context) error {
	m, err := r.start(ctx, runner.NativeOptions{Name: "bench-hub", Address: netip.MustParsePrefix(hubAddress + "/24"), Config: []byte("cairn: {hub: {port: 443}}")})
	if err != nil {
		return err
	}
	r.hub = &hub{Native: m}
	if err := r.await(ctx, "the hub has a kubeconfig", r.login); err != nil {
		return err
	}
	return r.await(ctx, "the hub answers", func(ctx context.Context) error {
		_, err := r.hub.api.Applicants(ctx)
		return err
	})
}

func (r *run) login(ctx context.Context) error {
	if _, err := runner.Access(ctx, r.hub, r.Built, r.Dir); err != nil {
		return err
	}
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(r.Dir, "kubeconfig"))
	if err != nil {
		return err
	}
	config.Proxy = http.ProxyURL(nil)
	if r.hub.api.API.Server, err = url.Parse(config.Host); err != nil {
		return err
	}
	r.hub.api.API.HTTP, err = rest.HTTPClientFor(config)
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
	var list struct{ Items []fleet.Site }
	summaries, err := h.api.Summaries(ctx, "")
	if err == nil {
		err = online(summaries, want)
	}
	if err == nil {
		err = h.api.API.Do(ctx, kubeclient.Request{Path: "/apis/" + fleet.Group + "/v1/" + fleet.Resource}, &list)
	}
	if err != nil {
		return err
	}
	return online(list.Items, want)
}

func online(sites []fleet.Site, want int) error {
	n := 0
	for _, s := range sites {
		if overview.Online(s) {
			n++
		}
	}
	if n != want {
		return fmt.Errorf("%d of %d are online", n, want)
	}
	return nil
}
