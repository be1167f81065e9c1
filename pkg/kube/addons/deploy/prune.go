package deploy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/cairn-os/cairn/pkg/kube/podsecurity"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/usertext"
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

// heirs are the manifests that have failed in a Sync. An object may have moved to one of them.
type heirs struct {
	failed []*update
	texts  [][]byte // of the first ones, once they were needed
}

// of returns the name of a manifest that may have an object, or "". Its text need not be valid YAML. One that cannot be read may have any.
func (h *heirs) of(r reference) string {
	for i, u := range h.failed {
		if i == len(h.texts) {
			text, _ := u.text()
			h.texts = append(h.texts, usertext.Decode(text))
		}
		if unreadable := len(h.texts[i]) == 0 || bytes.IndexByte(h.texts[i], 0) >= 0; unreadable || bytes.Contains(h.texts[i], []byte(r.Name)) {
			return u.Name
		}
	}
	return ""
}

// prune deletes the objects that have left a manifest, except those that hold data. It deletes none that may have moved to one
// of the failed manifests. It decides anew about those that it kept before.
func (a *Applier) prune(ctx context.Context, c *objects, u *update, heirs *heirs) error {
	var candidates []reference
	for _, k := range slices.Backward(u.stored.Status.Kept) {
		candidates = append(candidates, k.Object)
	}
	candidates = append(candidates, u.stored.Status.Objects...)
	next := status{State: stateApplied, Objects: u.wanted, Warnings: u.warnings}
	wanted := sets.New(u.wanted...)
	for _, r := range slices.Backward(candidates) {
		if wanted.Has(r) {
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
		heir := heirs.of(r)
		switch {
		case err != nil:
			return about(err, "%s is not deleted, because it may hold data", r)
		case reason != "":
			if !lists(next.Kept, referenceTo(o)) {
				next.Kept = append(next.Kept, keep(o, reason))
			}
			if err := c.disown(ctx, o); err != nil {
				return about(err, "give up the fields of %s", r)
			}
		case heir != "":
			return refusal("%s is not deleted while the addon %s fails, because it may have moved there", r, heir)
		default:
			if err := c.remove(ctx, o); err != nil {
				return about(err, "delete %s", r)
			}
		}
	}
	return a.store(ctx, u, next)
}

// Disown lets others take over the objects of a manifest without a conflict. The next Sync takes them back.
func (a *Applier) Disown(ctx context.Context, m Manifest) error {
	u, err := a.load(ctx, m)
	if err != nil {
		return err
	}
	c := a.objects()
	for _, r := range u.stored.Status.Objects {
		o, err := c.owned(ctx, r, u.Name)
		if o != nil {
			err = c.disown(ctx, o)
		}
		if err != nil {
			return fmt.Errorf("give up the fields of %s: %w", r, err)
		}
	}
	return nil
}

// Review takes kept objects off their Addons once they are gone or belong to another one, until ctx ends. It deletes none of them. It
// also ends the warnings that the label of a namespace has made obsolete.
func (a *Applier) Review(ctx context.Context, log *slog.Logger) {
	for retry.Pause(ctx, reviewInterval) == nil {
		if err := a.review(ctx); err != nil && ctx.Err() == nil {
			log.Warn("addons not reviewed", "error", err)
		}
	}
}

func (a *Applier) review(ctx context.Context) error {
	all, err := listAddons(ctx, a.addons)
	c := a.objects()
	for _, addon := range all {
		err = errors.Join(err, a.reviewAddon(ctx, c, addon))
	}
	return err
}

func (a *Applier) reviewAddon(ctx context.Context, c *objects, addon storedAddon) error {
	stored, next := addon.Status, addon.state
	next.Status.Kept = nil
	for _, k := range stored.Kept {
		o, err := c.owned(ctx, k.Object, addon.name)
		if err != nil {
			return err
		}
		if o != nil {
			next.Status.Kept = append(next.Status.Kept, k)
		}
	}
	next.Status.Warnings = slices.DeleteFunc(slices.Clone(stored.Warnings), func(w warning) bool {
		return podsecurity.Remedied(ctx, a.client, w.Object.namespaceOrDefault(), w.Text)
	})
	if len(next.Status.Kept) == len(stored.Kept) && len(next.Status.Warnings) == len(stored.Warnings) {
		return nil
	}
	_, err := a.write(ctx, addon.name, addon.resourceVersion, next) // any server may be applying the manifest
	return err
}
