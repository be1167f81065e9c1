package offline

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// source keeps the answer to one query up to date. It is a cache.ReflectorStore that holds objects as a record does, which takes less
// memory than an informer's.
type source struct {
	query
	changed changes.Signal // only if the answer differs
	stop    context.CancelFunc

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
	s := &source{query: q, changed: changed}
	ctx, s.stop = context.WithCancel(ctx)
	api := q.Resource.client(client)
	if q.Resource != claims && q.Resource != volumes {
		go cache.NewReflector(cache.NewListWatchFromClient(api, string(q.Resource), q.Namespace, selector), example, s, 0).RunWithContext(ctx)
		return s, nil
	}
	// A kubelet may not watch these. What it needs of them does not change while a pod uses them.
	name, _ := selector.RequiresExactMatch("metadata.name")
	go func() {
		_ = retry.Until(ctx, time.Second, time.Minute, func() error { // it fails when ctx ends
			err := api.Get().NamespaceIfScoped(q.Namespace, q.Namespace != "").Resource(string(q.Resource)).Name(name).Do(ctx).Into(example)
			if apierrors.IsNotFound(err) {
				return s.Replace(nil, "")
			} else if err != nil {
				return err
			}
			return s.Replace([]any{example}, "")
		}, func(error, time.Duration) {})
	}()
	return s, nil
}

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
	s.items = items
	s.changed.Wake()
	return nil
}

// Resync does nothing.
func (s *source) Resync() error { return nil }
