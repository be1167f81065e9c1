package hub

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic/dynamicinformer"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

var bundleResource = Resource.GroupVersion().WithResource(fleet.BundleResource)

const (
	// maxTransfers bounds the bundles under way, so that a wave does not share the hub's uplink among thousands.
	maxTransfers = 128
	// transferLimit lets the largest bundle pass an uplink of 20 kbit/s.
	transferLimit = 10 * time.Minute
)

// storedBundle is a Bundle as it is sent. Nobody changes one.
type storedBundle struct {
	metav1.ObjectMeta
	head, whole []byte // a bundle.Signed without its parts, and with them
}

// parseBundle is the transform of the informer.
func parseBundle(object any) (any, error) {
	u, ok := object.(*unstructured.Unstructured)
	if !ok {
		return object, nil
	}
	b := &storedBundle{ObjectMeta: metav1.ObjectMeta{Namespace: u.GetNamespace(), Name: u.GetName(), UID: u.GetUID(), ResourceVersion: u.GetResourceVersion()}}
	var signed bundle.Signed
	b.whole, _ = json.Marshal(u.Object["data"]) // it was JSON
	_ = json.Unmarshal(b.whole, &signed)        // the API server has checked it, and a site tells what else is wrong
	b.head, _ = json.Marshal(signed.Only())
	return b, nil
}

// followBundles loads the Bundles, and keeps them up to date.
func (h *Hub) followBundles(ctx context.Context, running *sync.WaitGroup) error {
	informer := dynamicinformer.NewFilteredDynamicInformer(h.objects, bundleResource, metav1.NamespaceAll, 0, nil, nil).Informer()
	if err := informer.SetTransform(parseBundle); err != nil {
		return err
	}
	return follow(ctx, h, running, informer, func(b *storedBundle, deleted bool) {
		h.reconsider()
		id := objectID{b.Namespace, b.Name}
		if before := h.bundles[id]; deleted {
			delete(h.bundles, id)
		} else if before == nil || before.UID != b.UID { // its data cannot change
			h.bundles[id] = b
		}
	})
}

// delivery is the bundle that a site is to get now. It is zero if there is none.
type delivery struct {
	bundle  *storedBundle
	attempt int
}

// courier brings the bundles of one link. Only that link's goroutine uses it.
type courier struct {
	last    delivery
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (c *courier) stop() {
	if c.cancel != nil {
		c.cancel()
	}
	c.running.Wait()
}

// bring begins a delivery, unless it is the last one. It ends the one before.
func (c *courier) bring(ctx context.Context, h *Hub, k *link, d delivery) {
	if d == c.last {
		return
	}
	c.stop()
	if c.last = d; d.bundle == nil {
		return
	}
	ctx, c.cancel = context.WithCancel(ctx)
	c.running.Go(func() {
		_ = retry.Until(ctx, h.times.tick, transferLimit, func() error { return h.deliver(ctx, k, d.bundle) }, func(error, time.Duration) {})
	})
}

// deliver offers a bundle, and sends its parts if the site wants them. The site's report tells what has become of it.
func (h *Hub) deliver(ctx context.Context, k *link, b *storedBundle) error {
	status, err := k.offer(ctx, b.Name, b.head)
	if err != nil || status != fleet.StatusSendParts {
		return err
	}
	select {
	case h.transfers <- struct{}{}:
		defer func() { <-h.transfers }()
	case <-ctx.Done():
		return ctx.Err()
	}
	_, err = k.offer(ctx, b.Name, b.whole)
	return err
}

// offer returns an error if it is worth trying again.
func (k *link) offer(ctx context.Context, name string, body []byte) (status int, _ error) {
	ctx, cancel := context.WithTimeout(ctx, transferLimit)
	defer cancel()
	target := "http://site" + fleet.BundlePath + "?" + url.Values{fleet.BundleParameter: {name}}.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, target, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	answer, err := k.client.RoundTrip(request)
	if err != nil {
		return 0, err
	}
	if answer.Body.Close(); answer.StatusCode >= http.StatusInternalServerError {
		return 0, fmt.Errorf("it answers with status %d", answer.StatusCode)
	}
	return answer.StatusCode, nil
}
