package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
)

const (
	// The labels of a Bundle that was pushed for a Rollout.
	rolloutLabel, serialLabel = fleet.Group + "/rollout", fleet.Group + "/serial"
	// maxSkew is how far the signer's clock may be from the hub's.
	maxSkew = time.Hour
)

func bundlesPath(namespace string) string {
	return objectPath(fleet.BundleResource, fleet.Metadata{Namespace: namespace})
}

func (c Client) createBundle(ctx context.Context, m fleet.Metadata, data bundle.Signed, query url.Values, out any) error {
	return c.do(ctx, kubeclient.Request{
		Method: http.MethodPost, Path: bundlesPath(m.Namespace), Query: query,
		Body: map[string]any{"apiVersion": fleet.Group + "/v1", "kind": "Bundle", "metadata": m, "data": data},
	}, out)
}

// CheckClock returns an error if now is no time to sign with. A bundle from the future would make sites refuse all that follow it.
func (c Client) CheckClock(ctx context.Context, namespace string, now time.Time) error {
	var made struct{ Metadata fleet.RolloutMetadata }
	probe := fleet.Metadata{Name: fmt.Sprint("probe-", now.UnixNano()), Namespace: namespace}
	if err := c.createBundle(ctx, probe, bundle.Signed{}, url.Values{"dryRun": {"All"}}, &made); err != nil {
		return err
	}
	if hub := made.Metadata.Created; now.Sub(hub).Abs() > maxSkew {
		return fmt.Errorf("this computer's clock says %s, and the hub's %s; a bundle has its time as its serial number, so set the wrong one",
			now.UTC().Format(time.RFC3339), hub.UTC().Format(time.RFC3339))
	}
	return nil
}

// LastBundle returns the bundle of the Rollout at m, or nil if either is missing. Nobody has checked it.
func (c Client) LastBundle(ctx context.Context, m fleet.Metadata) (bundle.Signed, error) {
	var r fleet.Rollout
	var last struct{ Data bundle.Signed }
	err := c.do(ctx, kubeclient.Request{Path: objectPath(fleet.RolloutResource, m)}, &r)
	if m.Name = r.Spec.Bundle; err == nil && m.Name != "" {
		err = c.do(ctx, kubeclient.Request{Path: objectPath(fleet.BundleResource, m)}, &last)
	}
	if refusedWith(err, http.StatusNotFound) {
		return nil, nil
	}
	return last.Data, err
}

// Push stores a bundle, and starts the Rollout at m with it. It deletes the bundles that were pushed for that Rollout before.
func (c Client) Push(ctx context.Context, m fleet.Metadata, signed bundle.Signed, fields Fields) (fleet.Rollout, error) {
	head, err := signed.Head()
	if err != nil {
		return fleet.Rollout{}, err
	}
	serial := strconv.FormatInt(head.Serial, 10)
	stored := fleet.Metadata{
		Name: fmt.Sprintf("%.40s-%s", m.Name, time.Unix(head.Serial, 0).UTC().Format("20060102-150405")), Namespace: m.Namespace,
		Labels: map[string]string{rolloutLabel: m.Name, serialLabel: serial},
	}
	if err := c.createBundle(ctx, stored, signed, nil, nil); err != nil {
		return fleet.Rollout{}, err
	}
	fields["bundle"] = stored.Name
	r, err := c.StartRollout(ctx, m, fields)
	if err != nil {
		return r, err
	}
	return r, c.deleteBundles(ctx, m, ","+serialLabel+"<"+serial)
}

// deleteBundles deletes those that were pushed for the Rollout at m, and that match further terms of a selector.
func (c Client) deleteBundles(ctx context.Context, m fleet.Metadata, terms string) error {
	query := url.Values{"labelSelector": {rolloutLabel + "=" + m.Name + terms}}
	return c.do(ctx, kubeclient.Request{Method: http.MethodDelete, Path: bundlesPath(m.Namespace), Query: query}, nil)
}
