package hub

import (
	"cmp"
	"context"
	"maps"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/validation"
	conflicts "k8s.io/client-go/util/retry"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// approve gives the key of a site that waits to a Site.
func (h *Hub) approve(ctx context.Context, c caller, a fleet.Approval) (fleet.Site, error) {
	key, err := h.keyOf(a.Code)
	if err != nil {
		return fleet.Site{}, err
	}
	at := objectID{cmp.Or(a.Namespace, metav1.NamespaceDefault), a.Name}
	give := func(u *unstructured.Unstructured) error {
		u.SetLabels(with(u.GetLabels(), a.Labels))
		return setKey(u, key)
	}
	if a.Replace {
		at, err = h.replace(ctx, c, a, give)
	} else {
		_, err = h.create(ctx, c, at, give)
	}
	if err != nil {
		return fleet.Site{}, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.byKey[key]
	if s == nil || s.id != at {
		return fleet.Site{}, refuse(http.StatusConflict, "somebody else has approved this site or changed the Site %s meanwhile", a.Name)
	}
	return s.public(), nil
}

func (h *Hub) replace(ctx context.Context, c caller, a fleet.Approval, give func(*unstructured.Unstructured) error) (objectID, error) {
	at, ok := h.holderOf(a.Name)
	if !ok || a.Namespace != "" && a.Namespace != at.namespace {
		return at, refuse(http.StatusNotFound, "there is no Site %q to replace: check its name and its namespace", clean(a.Name, maxWord))
	}
	if err := c.check("update", at); err != nil {
		return at, err
	}
	return at, h.change(ctx, at, give)
}

// holderOf returns the Site that has a name.
func (h *Hub) holderOf(name string) (objectID, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s := h.byName[name]; s != nil {
		return s.id, true
	}
	return objectID{}, false
}

// create makes a Site for a caller, and returns once the hub has accepted it. undo deletes it again.
func (h *Hub) create(ctx context.Context, c caller, at objectID, fill func(*unstructured.Unstructured) error) (undo func(), err error) {
	for _, name := range []string{at.name, at.namespace} {
		if len(validation.IsDNS1123Label(name)) > 0 {
			return nil, refuse(http.StatusBadRequest, "%q is no valid name: use at most 63 lower-case letters, digits and inner dashes", clean(name, maxName))
		}
	}
	if err := c.check("create", objectID{namespace: at.namespace}); err != nil {
		return nil, err
	}
	if _, taken := h.holderOf(at.name); taken {
		return nil, refuse(http.StatusConflict, "a Site named %s exists already: choose another name, or approve with --replace", at.name)
	}
	u := &unstructured.Unstructured{Object: map[string]any{"apiVersion": Resource.GroupVersion().String(), "kind": "Site"}}
	u.SetName(at.name)
	if err := fill(u); err != nil {
		return nil, err
	}
	sites := h.objects.Resource(Resource).Namespace(at.namespace)
	if u, err = sites.Create(ctx, u, metav1.CreateOptions{FieldManager: manager}); err != nil {
		return nil, err
	}
	undo = func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestLimit)
		defer cancel()
		if err := sites.Delete(ctx, at.name, *metav1.NewPreconditionDeleteOptions(string(u.GetUID()))); err != nil {
			h.log.Warn("a Site of a failed request is not deleted", "site", at.name, "error", err)
		}
	}
	if err := h.await(ctx, func() bool { return h.hasSeen(u.GetResourceVersion()) }); err != nil {
		return nil, err
	}
	if holder, _ := h.holderOf(at.name); holder != at {
		undo()
		return nil, refuse(http.StatusConflict, "somebody else has taken the name %s or approved this site meanwhile", at.name)
	}
	return undo, nil
}

// change edits a Site as it is stored now, and returns once the hub has seen the result.
func (h *Hub) change(ctx context.Context, at objectID, edit func(*unstructured.Unstructured) error) error {
	sites := h.objects.Resource(Resource).Namespace(at.namespace)
	return conflicts.RetryOnConflict(conflicts.DefaultRetry, func() error {
		u, err := sites.Get(ctx, at.name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if err := edit(u); err != nil {
			return err
		}
		if u, err = sites.Update(ctx, u, metav1.UpdateOptions{FieldManager: manager}); err != nil {
			return err
		}
		return h.await(ctx, func() bool { return h.hasSeen(u.GetResourceVersion()) })
	})
}

func keyIn(u *unstructured.Unstructured) fleet.Fingerprint {
	key, _, _ := unstructured.NestedString(u.Object, "spec", "key") // the schema has checked it
	return fleet.Fingerprint(key)
}

// setKey also spends the token that the Site waits for.
func setKey(u *unstructured.Unstructured, key fleet.Fingerprint) error {
	unstructured.RemoveNestedField(u.Object, "metadata", "annotations", tokenAnnotation)
	return unstructured.SetNestedField(u.Object, string(key), "spec", "key")
}

// with adds more to m, which may be nil.
func with(m, more map[string]string) map[string]string {
	if m == nil {
		return maps.Clone(more)
	}
	maps.Copy(m, more)
	return m
}
