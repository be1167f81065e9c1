package addon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// reviewInterval is how often the kept objects are looked up.
const reviewInterval = 20 * time.Second

// kept is an object that has left its manifest or chart, and that Cairn has not deleted.
type kept struct {
	Object reference `json:"object"`
	Reason string    `json:"reason"`
	Remove string    `json:"remove"` // the command that deletes it
}

func keep(o *unstructured.Unstructured, reason string) kept {
	return kept{Object: referenceTo(o), Reason: reason, Remove: referenceTo(o).command("delete")}
}

// lists reports whether r is among the kept objects.
func lists(all []kept, r reference) bool {
	return slices.ContainsFunc(all, func(k kept) bool { return k.Object == r })
}

// prune deletes the objects that have left a manifest, except those that hold data. It deletes none if failed names another manifest.
// It decides anew about those that it kept before.
func (a *Applier) prune(ctx context.Context, c *objects, u *update, failed string) error {
	var candidates []reference
	for _, k := range slices.Backward(u.stored.Status.Kept) {
		candidates = append(candidates, k.Object)
	}
	candidates = append(candidates, u.stored.Status.Objects...)
	next := status{State: stateApplied, Objects: u.wanted}
	for _, r := range slices.Backward(candidates) {
		if slices.Contains(u.wanted, r) {
			continue
		}
		o, err := c.owned(ctx, r, u.Name)
		if err != nil {
			return err
		}
		if o == nil || u.applied[o.GetUID()] { // the manifest may name it differently now, as by a newer apiVersion
			continue
		}
		reason, err := c.whyKeep(ctx, o)
		switch {
		case err != nil:
			return fmt.Errorf("%s is not deleted, because it may hold data: %w", r, err)
		case reason != "":
			if !lists(next.Kept, referenceTo(o)) {
				next.Kept = append(next.Kept, keep(o, reason))
			}
		case failed != "":
			return fmt.Errorf("%s is not deleted while the addon %s fails, because it may have moved there", r, failed)
		default:
			if err := c.remove(ctx, o); err != nil {
				return fmt.Errorf("delete %s: %w", r, err)
			}
		}
	}
	return a.store(ctx, u, next)
}

// Review takes kept objects off their Addons once they are gone or belong to another one, until ctx ends. It deletes none of them.
func (a *Applier) Review(ctx context.Context, log *slog.Logger) {
	for retry.Pause(ctx, reviewInterval) == nil {
		if err := a.review(ctx); err != nil && ctx.Err() == nil {
			log.Warn("kept objects not reviewed", "error", err)
		}
	}
}

func (a *Applier) review(ctx context.Context) error {
	list, err := a.addons.List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	c := a.objects()
	for _, addon := range list.Items {
		err = errors.Join(err, a.reviewAddon(ctx, c, &addon))
	}
	return err
}

func (a *Applier) reviewAddon(ctx context.Context, c *objects, addon *unstructured.Unstructured) error {
	var stored state
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(addon.Object, &stored); err != nil {
		return err
	}
	next := stored
	next.Status.Kept = nil
	for _, k := range stored.Status.Kept {
		o, err := c.owned(ctx, k.Object, addon.GetName())
		if err != nil {
			return err
		}
		if o != nil {
			next.Status.Kept = append(next.Status.Kept, k)
		}
	}
	if len(next.Status.Kept) == len(stored.Status.Kept) {
		return nil
	}
	_, err := a.write(ctx, addon.GetName(), addon.GetResourceVersion(), next) // any server may be applying the manifest
	return err
}
