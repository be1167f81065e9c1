package addon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
)

const (
	// ownerAnnotation names the addon that applied an object last. Only that one may delete it.
	ownerAnnotation = "cairn-os.io/addon"
	definitionKind  = "CustomResourceDefinition"
)

var (
	applyOptions   = metav1.ApplyOptions{FieldManager: "cairn-addon", Force: true}
	errUnknownKind = errors.New("the cluster does not know this kind; check apiVersion and kind, or install its CustomResourceDefinition")
)

// reference names an object, as its manifest does.
type reference struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Namespace  string `json:"namespace,omitempty"`
	Name       string `json:"name"`
}

func referenceTo(o *unstructured.Unstructured) reference {
	return reference{o.GetAPIVersion(), o.GetKind(), o.GetNamespace(), o.GetName()}
}

// objects applies and deletes objects of any kind. It remembers the kinds that it has met, so it serves one Sync only.
type objects struct {
	dynamic   dynamic.Interface
	discovery discovery.DiscoveryInterface
	kinds     map[[2]string]metav1.APIResource // by apiVersion and kind
}

func (c *objects) client(r reference) (dynamic.ResourceInterface, error) {
	version, err := schema.ParseGroupVersion(r.APIVersion)
	if err != nil {
		return nil, errUnknownKind
	}
	key := [2]string{r.APIVersion, r.Kind}
	if _, known := c.kinds[key]; !known {
		list, err := c.discovery.ServerResourcesForGroupVersion(r.APIVersion)
		if apierrors.IsNotFound(err) {
			return nil, errUnknownKind
		} else if err != nil {
			return nil, err
		}
		for _, resource := range list.APIResources {
			if !strings.Contains(resource.Name, "/") { // no subresource
				c.kinds[[2]string{r.APIVersion, resource.Kind}] = resource
			}
		}
	}
	resource, known := c.kinds[key]
	if !known {
		return nil, errUnknownKind
	}
	client := c.dynamic.Resource(version.WithResource(resource.Name))
	if resource.Namespaced {
		return client.Namespace(cmp.Or(r.Namespace, metav1.NamespaceDefault)), nil
	}
	return client, nil
}

// apply applies o on the server's side, and returns the object as it is then.
func (c *objects) apply(ctx context.Context, o *unstructured.Unstructured, owner string) (now *unstructured.Unstructured, err error) {
	// What `kubectl get -o yaml` adds would make the server refuse the object.
	for _, field := range []string{"uid", "resourceVersion", "managedFields"} {
		unstructured.RemoveNestedField(o.Object, "metadata", field)
	}
	if value, _, _ := unstructured.NestedFieldNoCopy(o.Object, "metadata", "annotations"); value == nil {
		o.SetAnnotations(nil) // the key may be there without a value
	}
	client, err := c.client(referenceTo(o))
	if err == nil {
		err = unstructured.SetNestedField(o.Object, owner, "metadata", "annotations", ownerAnnotation)
	}
	if err == nil {
		now, err = client.Apply(ctx, o.GetName(), o, applyOptions)
	}
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", o.GetKind(), o.GetName(), err)
	}
	return now, nil
}

// remove deletes an object that has left an addon. It spares one that another addon has taken over, one that the addon now names
// differently, as by a newer apiVersion, and a CustomResourceDefinition that still has objects.
func (c *objects) remove(ctx context.Context, r reference, from *update) error {
	client, err := c.client(r)
	var o *unstructured.Unstructured
	if err == nil {
		o, err = client.Get(ctx, r.Name, metav1.GetOptions{})
	}
	switch {
	case errors.Is(err, errUnknownKind), apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return err
	case o.GetAnnotations()[ownerAnnotation] != from.Name, from.applied[o.GetUID()]:
		return nil
	case r.Kind == definitionKind:
		if used, err := c.inUse(ctx, o); used || err != nil {
			return err
		}
	}
	return client.Delete(ctx, r.Name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)})
}

func (c *objects) inUse(ctx context.Context, definition *unstructured.Unstructured) (bool, error) {
	versions, _, err := unstructured.NestedStringSlice(definition.Object, "status", "storedVersions")
	if len(versions) == 0 {
		return false, err
	}
	resource := schema.ParseGroupResource(definition.GetName()).WithVersion(versions[len(versions)-1])
	list, err := c.dynamic.Resource(resource).List(ctx, metav1.ListOptions{Limit: 1})
	return err == nil && len(list.Items) > 0, err
}
