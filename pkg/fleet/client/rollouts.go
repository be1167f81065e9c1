package client

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// Fields are those of a fleet.RolloutSpec, by their names in JSON.
type Fields map[string]any

// Rollouts returns those that the user may list, by name.
func (c Client) Rollouts(ctx context.Context) ([]fleet.Rollout, error) {
	var list fleet.SummaryList
	err := c.do(ctx, summariesRequest(noSites), &list)
	return list.Rollouts, err
}

// Rollout returns the one of that name. The namespace may be empty, unless two have the name.
func (c Client) Rollout(ctx context.Context, namespace, name string) (fleet.Rollout, error) {
	all, err := c.Rollouts(ctx)
	all = slices.DeleteFunc(all, func(r fleet.Rollout) bool {
		return r.Metadata.Name != name || namespace != "" && r.Metadata.Namespace != namespace
	})
	switch {
	case err != nil:
		return fleet.Rollout{}, err
	case len(all) == 0:
		return fleet.Rollout{}, fmt.Errorf("the hub has no rollout %q that you may see; `cairnctl fleet rollout status` lists them", name)
	case len(all) > 1:
		return fleet.Rollout{}, fmt.Errorf("both %q and %q have that name; give --namespace", all[0].ID(), all[1].ID())
	}
	return all[0], nil
}

func objectPath(resource string, m fleet.Metadata) string {
	return path.Join(sitesAPI, "namespaces", m.Namespace, resource, m.Name)
}

// StartRollout is ChangeRollout, but creates a Rollout that is missing.
func (c Client) StartRollout(ctx context.Context, m fleet.Metadata, fields Fields) (fleet.Rollout, error) {
	var made fleet.Rollout
	err := c.do(ctx, kubeclient.Request{
		Method: http.MethodPost, Path: objectPath(fleet.RolloutResource, fleet.Metadata{Namespace: m.Namespace}),
		Body: map[string]any{"apiVersion": fleet.Group + "/v1", "kind": "Rollout", "metadata": m, "spec": fields},
	}, &made)
	if refusedWith(err, http.StatusConflict) {
		return c.ChangeRollout(ctx, m, fields)
	}
	if err != nil {
		return made, err
	}
	return c.judged(ctx, made)
}

// ChangeRollout replaces fields of a Rollout's spec, and leaves the others. It returns the Rollout once the hub has looked at it.
func (c Client) ChangeRollout(ctx context.Context, m fleet.Metadata, fields Fields) (changed fleet.Rollout, err error) {
	var patch []map[string]any
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		patch = append(patch, map[string]any{"op": "add", "path": "/spec/" + name, "value": fields[name]})
	}
	if err := c.do(ctx, kubeclient.Request{
		Method: http.MethodPatch, Path: objectPath(fleet.RolloutResource, m), ContentType: "application/json-patch+json", Body: patch,
	}, &changed); err != nil {
		return changed, err
	}
	return c.judged(ctx, changed)
}

func (c Client) judged(ctx context.Context, r fleet.Rollout) (fleet.Rollout, error) {
	for !r.Judged() {
		var next fleet.Rollout
		err := retry.Pause(ctx, 250*time.Millisecond)
		if err == nil {
			err = c.do(ctx, kubeclient.Request{Path: objectPath(fleet.RolloutResource, r.Metadata.Metadata)}, &next)
		}
		if err != nil {
			return r, fmt.Errorf("the rollout is stored, but the hub has not taken it up yet; see `cairnctl status` there: %w", err)
		}
		r = next
	}
	return r, nil
}

// RemoveRollout deletes a Rollout, and the bundles that were pushed for it. Its sites keep what they run.
func (c Client) RemoveRollout(ctx context.Context, m fleet.Metadata) error {
	if err := c.do(ctx, kubeclient.Request{Method: http.MethodDelete, Path: objectPath(fleet.RolloutResource, m)}, nil); err != nil {
		return err
	}
	return c.deleteBundles(ctx, m, "")
}
