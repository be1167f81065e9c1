package offline

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// source keeps the answer to one query up to date. It is a cache.ReflectorStore that holds objects as a record does, which takes less
// memory than an informer's.
type source struct {
	query
	api     rest.Interface
	changed changes.Signal // only if the answer differs
	stop    context.CancelFunc
	users   string // see usersOf

	mu    sync.Mutex
	items map[cache.ObjectName]json.RawMessage // nil until the server has answered
}

// startSource follows q until ctx ends or stop is called.
func startSource(ctx context.Context, client kubernetes.Interface, q query, changed changes.Signal) (*source, error) {
	example, err := scheme.Scheme.New(kinds[q.Resource])
	if err != nil {
		return nil, err
	}
	selector, err := fields.ParseSelector(q.Fields)
	if err != nil {
		return nil, err
	}
	s := &source{query: q, changed: changed, api: q.Resource.client(client)}
	ctx, s.stop = context.WithCancel(ctx)
	persist := func(try func() error) error {
		return retry.Until(ctx, time.Second, 30*time.Second, try, func(error, time.Duration) {})
	}
	switch name, isOne := selector.RequiresExactMatch("metadata.name"); {
	case !isOne:
		go cache.NewReflector(cache.NewListWatchFromClient(s.api, string(q.Resource), q.Namespace, selector), example, s, 0).RunWithContext(ctx)
	case q.watchable():
		go func() {
			for persist(func() error { return s.listAndAwaitChange(ctx) }) == nil && retry.Pause(ctx, time.Second) == nil {
			}
		}()
	default:
		go func() { _ = persist(func() error { return s.getSettled(ctx, name) }) }() // it fails when ctx ends
	}
	return s, nil
}

// request is not throttled: a hundred of them at the start would hold up the node's other parts.
func (s *source) request() *rest.Request {
	return s.api.Get().Throttle(nil).NamespaceIfScoped(s.Namespace, s.Namespace != "").Resource(string(s.Resource))
}

// listAndAwaitChange returns when a watch has any news, or ends. A node follows each Secret and ConfigMap by itself, and a reflector
// for each would take three times the memory.
func (s *source) listAndAwaitChange(ctx context.Context) error {
	found, err := s.request().Param("fieldSelector", s.Fields).Do(ctx).Get()
	if err != nil {
		return err
	}
	var items []any
	err = apimeta.EachListItem(found, func(o runtime.Object) error { items = append(items, o); return nil })
	version, versionErr := apimeta.NewAccessor().ResourceVersion(found)
	if err := errors.Join(err, versionErr); err != nil {
		return err
	}
	if err := s.Replace(items, version); err != nil {
		return err
	}
	events, err := s.request().Param("fieldSelector", s.Fields).Param("watch", "true").Param("resourceVersion", version).Stream(ctx)
	if err != nil {
		return err
	}
	_, _ = events.Read(make([]byte, 1)) // the next list shows what has happened
	return events.Close()
}

// getSettled keeps a claim or a volume. It also returns an error while that does not exist, or the claim is not bound.
func (s *source) getSettled(ctx context.Context, name string) error {
	o, err := s.request().Name(name).Do(ctx).Get()
	if apierrors.IsNotFound(err) {
		return errors.Join(err, s.Replace(nil, ""))
	} else if err != nil {
		return err
	}
	if claim, ok := o.(*corev1.PersistentVolumeClaim); ok && claim.Status.Phase != corev1.ClaimBound {
		err = errors.New("the claim is not bound yet")
	}
	return errors.Join(err, s.Replace([]any{o}, ""))
}

// watchable is false for what a kubelet may only get. Once a claim is bound, what it needs of those does not change while a pod uses them.
func (q query) watchable() bool { return q.Resource != claims && q.Resource != volumes }

// list returns the answer in a stable order, and whether there is one yet.
func (s *source) list() (list, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := list{query: s.query}
	for _, name := range slices.SortedFunc(maps.Keys(s.items), byName) {
		l.Items = append(l.Items, s.items[name])
	}
	return l, s.items != nil
}

func byName(a, b cache.ObjectName) int {
	return slices.Compare([]string{a.Namespace, a.Name}, []string{b.Namespace, b.Name})
}

func (s *source) item(given any) (cache.ObjectName, json.RawMessage, error) {
	o, ok := given.(object)
	if !ok {
		return cache.ObjectName{}, nil, fmt.Errorf("a %T is no object of Kubernetes", given)
	}
	item, err := encode(s.query, o.DeepCopyObject().(object)) // the reflector reads the version afterwards
	return cache.MetaObjectToName(o), item, err
}

// Add is Update.
func (s *source) Add(o any) error { return s.Update(o) }

// Update keeps an object.
func (s *source) Update(o any) error {
	name, item, err := s.item(o)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !bytes.Equal(s.items[name], item) {
		s.items[name] = item
		s.changed.Wake()
	}
	return nil
}

// Delete forgets an object.
func (s *source) Delete(given any) error {
	o, ok := given.(metav1.Object)
	if !ok {
		return fmt.Errorf("a %T is no object of Kubernetes", given)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.items, cache.MetaObjectToName(o))
	s.changed.Wake()
	return nil
}

// Replace keeps these objects and no others.
func (s *source) Replace(all []any, _ string) error {
	items := map[cache.ObjectName]json.RawMessage{}
	for _, o := range all {
		name, item, err := s.item(o)
		if err != nil {
			return err
		}
		items[name] = item
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.items == nil || !maps.EqualFunc(s.items, items, func(a, b json.RawMessage) bool { return bytes.Equal(a, b) }) {
		s.items = items
		s.changed.Wake()
	}
	return nil
}

// Resync does nothing.
func (s *source) Resync() error { return nil }
