package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

type objectID struct{ namespace, name string }

// storedSite is what the hub keeps of a Site as Kubernetes has it. Nobody changes one.
type storedSite struct {
	metav1.ObjectMeta
	key    fleet.Fingerprint
	token  string // the ID of the token that may give it a key
	status fleet.SiteStatus
}

func (o *storedSite) id() objectID { return objectID{o.Namespace, o.Name} }

// judged reports whether the status is about the present key.
func (o *storedSite) judged() bool { return o.status.State != "" && o.status.Key == o.key }

// refused reports whether the hub has refused this Site with its present key. A site's report cannot cause that state.
func (o *storedSite) refused() bool {
	return o.judged() && o.status.State == fleet.NeverSeen && o.status.Problem == problem.SiteConflict
}

// parseSite is the transform of the informer. An Unstructured takes several times the memory.
func parseSite(object any) (any, error) {
	u, ok := object.(*unstructured.Unstructured)
	if !ok {
		return object, nil
	}
	o := &storedSite{key: keyIn(u), token: u.GetAnnotations()[tokenAnnotation], ObjectMeta: metav1.ObjectMeta{
		Namespace: u.GetNamespace(), Name: u.GetName(), UID: u.GetUID(), ResourceVersion: u.GetResourceVersion(), Labels: u.GetLabels(),
		CreationTimestamp: u.GetCreationTimestamp(), DeletionTimestamp: u.GetDeletionTimestamp(),
	}}
	if text, err := json.Marshal(u.Object["status"]); err != nil || json.Unmarshal(text, &o.status) != nil {
		o.status = fleet.SiteStatus{} // the hub writes a new one
	}
	return o, nil
}

// site is a Site with one key. Another key makes another site.
type site struct {
	id       objectID
	stored   *storedSite
	refused  bool             // another Site had its name or its key
	status   fleet.SiteStatus // as it is to be stored; replaced, and never changed in place
	order    fleet.Order
	delivery delivery
	links    links
	reports  map[string]*heard // by node
	agents   map[fleet.AgentID]*agent
	lost     time.Time     // when a link last ended that had reported
	arrivals *rate.Limiter // of links
	writes   *rate.Limiter
}

func (s *site) metadata() fleet.Metadata {
	return fleet.Metadata{Name: s.id.name, Namespace: s.id.namespace, Labels: s.stored.Labels}
}

func (s *site) public() fleet.Site {
	return fleet.Site{Metadata: s.metadata(), Spec: fleet.SiteSpec{Key: s.stored.key}, Status: s.status}
}

// Sites returns all Sites by name, or none unless the Hub is Ready. Their status may be newer than the stored one. Nobody may change
// their maps and slices.
func (h *Hub) Sites() []fleet.Site {
	h.mu.Lock()
	all := make([]fleet.Site, 0, len(h.sites))
	if h.ready {
		for _, s := range h.sites {
			all = append(all, s.public())
		}
	}
	h.mu.Unlock()
	slices.SortFunc(all, func(a, b fleet.Site) int {
		return cmp.Or(cmp.Compare(a.Metadata.Name, b.Metadata.Name), cmp.Compare(a.Metadata.Namespace, b.Metadata.Namespace))
	})
	return all
}

// follow runs an informer in a goroutine of running, and returns once changed has seen all objects. It calls that under h.mu.
func follow[T any](ctx context.Context, h *Hub, running *sync.WaitGroup, i cache.SharedIndexInformer, changed func(o T, deleted bool)) error {
	tell := func(object any, deleted bool) {
		if last, ok := object.(cache.DeletedFinalStateUnknown); ok {
			object = last.Obj
		}
		if o, ok := object.(T); ok {
			h.mu.Lock()
			defer h.mu.Unlock()
			changed(o, deleted)
		}
	}
	handler, err := i.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { tell(o, false) }, UpdateFunc: func(_, o any) { tell(o, false) }, DeleteFunc: func(o any) { tell(o, true) },
	})
	if err != nil {
		return err
	}
	running.Go(func() { i.RunWithContext(ctx) })
	if !cache.WaitForCacheSync(ctx.Done(), handler.HasSynced) {
		return ctx.Err()
	}
	return nil
}

// followSites loads the Sites, and keeps them up to date.
func (h *Hub) followSites(ctx context.Context, running *sync.WaitGroup) error {
	informer := dynamicinformer.NewFilteredDynamicInformer(h.objects, Resource, metav1.NamespaceAll, 0, nil, nil).Informer()
	if err := informer.SetTransform(parseSite); err != nil {
		return err
	}
	first := map[objectID]*storedSite{} // nil once they are loaded
	if err := follow(ctx, h, running, informer, func(o *storedSite, deleted bool) {
		switch {
		case first == nil:
			h.observe(o, deleted)
		case deleted:
			delete(first, o.id())
		default:
			first[o.id()] = o
		}
	}); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	// Who had a name and a key keeps them, however old another Site is.
	for _, o := range slices.SortedFunc(maps.Values(first), func(a, b *storedSite) int {
		return cmp.Or(trueFirst(a.judged(), b.judged()), a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.UID, b.UID))
	}) {
		h.observe(o, false)
	}
	first = nil
	return nil
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// observe takes a change of a Site.
func (h *Hub) observe(o *storedSite, deleted bool) {
	if !h.hasSeen(o.ResourceVersion) {
		h.revision = o.ResourceVersion
	}
	deleted = deleted || o.DeletionTimestamp != nil // a finalizer must not keep a stolen machine in
	s := h.sites[o.id()]
	if s != nil && (deleted || s.stored.UID != o.UID || s.stored.key != o.key) {
		h.remove(s)
		s = nil
	}
	if deleted {
		return
	}
	if s == nil {
		s = h.add(o)
	}
	relabeled := !maps.Equal(s.stored.Labels, o.Labels)
	if s.stored = o; relabeled {
		s.links.wake()
		h.reconsider()
	}
	h.enqueue(s)
}

// add gives a new Site its name and its key, unless another one has either. A refusal outlasts that other Site. Otherwise a team could
// lie in wait for the key of another region, and deleting a Site would not end its access.
func (h *Hub) add(o *storedSite) *site {
	s := &site{
		id: o.id(), stored: o, refused: o.refused() || h.byName[o.Name] != nil || h.byKey[o.key] != nil, links: links{},
		status: fleet.SiteStatus{State: fleet.NeverSeen, Key: o.key}, agents: map[fleet.AgentID]*agent{},
		arrivals: rate.NewLimiter(rate.Every(5*time.Second), 3*maxLinks), writes: rate.NewLimiter(rate.Every(writeInterval), writeBurst),
	}
	h.sites[s.id] = s
	h.reconsider()
	if s.refused {
		s.status.Problem = problem.SiteConflict
		s.status.Problems = []fleet.Problem{{Problem: problem.SiteConflict.New("", "another Site had this name or this key first, so the hub ignores this one")}}
		return s
	}
	if o.judged() {
		s.status = o.status
		s.status.Agents = nil // their links have ended
		h.setAdmission(s, o.status.Admission)
	}
	if h.byName[o.Name] = s; o.key != "" {
		h.byKey[o.key] = s
	}
	if a := h.applicants[o.key]; a != nil {
		delete(h.applicants, o.key)
		s.links = a.links
		for _, k := range s.links {
			k.join(s)
		}
	}
	return s
}

func (h *Hub) remove(s *site) {
	h.reconsider()
	delete(h.sites, s.id)
	delete(h.unwritten, s.id)
	if !s.refused {
		delete(h.byName, s.id.name)
		delete(h.byKey, s.stored.key)
	}
	h.setAdmission(s, fleet.Admission{})
	s.links.end("its Site was deleted, or has another key")
}

func (h *Hub) hasSeen(revision string) bool {
	order, err := resourceversion.CompareResourceVersion(h.revision, revision)
	return err == nil && order >= 0
}

// await waits until done is true, which it calls under h.mu. The hub learns of its own writes as of all others, by its informers.
func (h *Hub) await(ctx context.Context, done func() bool) error {
	return retry.Poll(ctx, 5*time.Millisecond, func(context.Context) bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return done()
	})
}
