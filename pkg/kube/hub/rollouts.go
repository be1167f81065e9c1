package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic/dynamicinformer"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/kube/hub/waves"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

var rolloutResource = Resource.GroupVersion().WithResource(fleet.RolloutResource)

// rollout is a Rollout with its status as it is to be stored. Its maps and slices are replaced, and never changed in place.
type rollout struct {
	fleet.Rollout
	stored fleet.RolloutStatus
}

// followRollouts loads the Rollouts, and keeps them up to date.
func (h *Hub) followRollouts(ctx context.Context, running *sync.WaitGroup) error {
	informer := dynamicinformer.NewFilteredDynamicInformer(h.objects, rolloutResource, metav1.NamespaceAll, 0, nil, nil).Informer()
	return follow(ctx, h, running, informer, func(u *unstructured.Unstructured, deleted bool) {
		before := h.rollouts[u.GetUID()]
		h.reconsider()
		// One that is deleted and made anew between two looks of the informer arrives as a change.
		for uid, r := range h.rollouts {
			if r.Metadata.Namespace == u.GetNamespace() && r.Metadata.Name == u.GetName() {
				delete(h.rollouts, uid)
			}
		}
		if deleted || u.GetDeletionTimestamp() != nil {
			return
		}
		var r rollout
		text, _ := u.MarshalJSON() // it was JSON
		if err := json.Unmarshal(text, &r.Rollout); err != nil {
			h.log.Warn("a Rollout cannot be read", "namespace", u.GetNamespace(), "name", u.GetName(), "error", err)
			return
		}
		if r.stored = r.Status; before != nil {
			r.Status = before.Status
		}
		h.rollouts[u.GetUID()] = &r
	})
}

// steer decides, and stores the statuses of the Rollouts, until ctx ends.
func (h *Hub) steer(ctx context.Context) {
	defer h.board.Set("rollouts")
	for retry.Pause(ctx, h.times.tick) == nil {
		var found problem.List
		for uid, r := range h.decide(time.Now()) {
			err := h.writeStatus(ctx, rolloutResource, objectID{r.Metadata.Namespace, r.Metadata.Name}, uid, r.Status)
			if err != nil && !apierrors.IsNotFound(err) {
				what := fmt.Sprintf("the status of the Rollout %s is not written", r.ID())
				found = append(found, problem.SitesNotWritten.New("hub", "%s", problem.WithCause(what, err.Error())))
			}
		}
		h.board.Set("rollouts", found...)
	}
}

// reconsider makes the next tick decide. Deciding at each would make so much garbage that a large hub needs twice the memory.
func (h *Hub) reconsider() { h.decided = time.Time{} }

// decide gives the sites their orders if that is due. It returns the Rollouts whose stored status is outdated.
func (h *Hub) decide(now time.Time) map[types.UID]fleet.Rollout {
	h.mu.Lock()
	defer h.mu.Unlock()
	if (len(h.rollouts) > 0 || h.ordering) && now.Sub(h.decided) >= h.times.review {
		h.ordering, h.decided = len(h.rollouts) > 0, now
		h.giveOrders(now)
	}
	outdated := map[types.UID]fleet.Rollout{}
	for uid, r := range h.rollouts {
		if !sameJSON(r.Status, r.stored) {
			outdated[uid] = r.Rollout
		}
	}
	return outdated
}

func (h *Hub) giveOrders(now time.Time) {
	var rollouts []*fleet.Rollout
	for _, r := range h.rollouts {
		rollouts = append(rollouts, &r.Rollout)
	}
	sites, seen := make([]*site, 0, len(h.byKey)), make([]*waves.Site, 0, len(h.byKey))
	for _, s := range h.byKey {
		sites, seen = append(sites, s), append(seen, &waves.Site{Metadata: s.metadata(), Status: &s.status})
	}
	waves.Decide(rollouts, seen, func(namespace, name string) bool { return h.bundles[objectID{namespace, name}] != nil }, now)
	for i, s := range sites {
		var d delivery
		if t := seen[i].Order.Bundle; t.Target != "" && !t.Hold {
			d = delivery{h.bundles[objectID{seen[i].BundleIn, t.Target}], t.Attempt}
		}
		if s.order != seen[i].Order || s.delivery != d {
			s.order, s.delivery = seen[i].Order, d
			s.links.wake()
		}
		if !slices.EqualFunc(s.status.Turns, seen[i].Turns, func(a, b fleet.Turn) bool { return reflect.DeepEqual(&a, &b) }) {
			s.status.Turns = seen[i].Turns
			h.enqueue(s)
			h.reconsider() // a new turn may end its wave
		}
	}
}

// visibleRollouts returns the Rollouts that the caller may list, by name.
func (h *Hub) visibleRollouts(c caller) (all []fleet.Rollout) {
	h.mu.Lock()
	for _, r := range h.rollouts {
		all = append(all, r.Rollout)
	}
	h.mu.Unlock()
	visible := c.lister(fleet.RolloutResource)
	all = slices.DeleteFunc(all, func(r fleet.Rollout) bool { return !visible(r.Metadata.Namespace) })
	slices.SortFunc(all, func(a, b fleet.Rollout) int {
		return cmp.Or(cmp.Compare(a.Metadata.Name, b.Metadata.Name), cmp.Compare(a.Metadata.Namespace, b.Metadata.Namespace))
	})
	return all
}
