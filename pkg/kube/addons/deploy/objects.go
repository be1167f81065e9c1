package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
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
	errUnknownKind = refusal("the cluster does not know this kind; check apiVersion and kind, or install its CustomResourceDefinition")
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

// String returns the kind and the name, for people.
func (r reference) String() string { return r.Kind + " " + path.Join(r.Namespace, r.Name) }

// namespaceOrDefault returns where a manifest puts the object, if its kind has namespaces.
func (r reference) namespaceOrDefault() string { return cmp.Or(r.Namespace, metav1.NamespaceDefault) }

func (r reference) groupKind() schema.GroupKind {
	return schema.FromAPIVersionAndKind(r.APIVersion, r.Kind).GroupKind()
}

// identity is what makes two references the same object. The version does not matter.
type identity struct {
	kind            schema.GroupKind
	namespace, name string
}

// named is the objects that a manifest names.
type named map[identity]bool

func namedBy(manifest []*unstructured.Unstructured) named {
	all := named{}
	for _, o := range manifest {
		r := referenceTo(o)
		all[identity{r.groupKind(), r.namespaceOrDefault(), r.Name}] = true
		all[identity{r.groupKind(), "", r.Name}] = true // its kind may have no namespaces
	}
	return all
}

// has reports whether the manifest means r, an object in the cluster.
func (n named) has(r reference) bool { return n[identity{r.groupKind(), r.Namespace, r.Name}] }

// command returns the kubectl command that does verb to the object.
func (r reference) command(verb string) string {
	if r.Namespace != "" {
		verb = "-n " + r.Namespace + " " + verb
	}
	return fmt.Sprintf("kubectl %s %s %s", verb, strings.ToLower(r.groupKind().String()), r.Name)
}

// objects applies and deletes objects of any kind. It remembers what it has looked up, so it serves one Sync only.
type objects struct {
	dynamic   dynamic.Interface
	discovery discovery.DiscoveryInterface
	kinds     map[[2]string]metav1.APIResource // by apiVersion and kind
	holders   map[types.UID]string             // the data that goes with an object, for people; nil before findHolders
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
		return client.Namespace(r.namespaceOrDefault()), nil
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
	if err == nil && unstructured.SetNestedField(o.Object, owner, "metadata", "annotations", ownerAnnotation) != nil {
		err = refusal("metadata.annotations must be keys and values")
	}
	if err == nil {
		err = c.checkScale(ctx, o, applyOptions.FieldManager)
	}
	if err == nil {
		now, err = client.Apply(ctx, o.GetName(), o, applyOptions)
	}
	if err != nil && strings.Contains(err.Error(), "duplicate entries for key") { // the API server tells it only in words
		now, err = createOrMerge(ctx, client, o)
	}
	if err != nil {
		return nil, about(withPodSecurityAdvice(err, referenceTo(o).namespaceOrDefault()), "%s %s", o.GetKind(), o.GetName())
	}
	return now, nil
}

// createOrMerge writes an object that has an entry twice in a list, such as a variable in env. `kubectl apply` takes that, and
// server-side apply does not.
func createOrMerge(ctx context.Context, client dynamic.ResourceInterface, o *unstructured.Unstructured) (*unstructured.Unstructured, error) {
	patch, err := o.MarshalJSON()
	if err != nil {
		return nil, err
	}
	manager, strict := applyOptions.FieldManager, metav1.FieldValidationStrict
	now, err := client.Patch(ctx, o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{FieldManager: manager, FieldValidation: strict})
	if apierrors.IsNotFound(err) {
		return client.Create(ctx, o, metav1.CreateOptions{FieldManager: manager, FieldValidation: strict})
	}
	return now, err
}

// disown gives up all fields of a kept object but ownerAnnotation, and changes none of their values. Then Helm or kubectl can take the
// object over without a conflict. One field must stay: the API server gives an object without any manager to "before-first-apply".
func (c *objects) disown(ctx context.Context, o *unstructured.Unstructured) error {
	const annotationOnly = `{"f:metadata":{"f:annotations":{"f:` + ownerAnnotation + `":{}}}}`
	entries, changed := o.GetManagedFields(), false
	for i, entry := range entries {
		if entry.Manager == applyOptions.FieldManager && entry.FieldsV1.GetRawString() != annotationOnly {
			entries[i].FieldsV1, changed = metav1.NewFieldsV1(annotationOnly), true
		}
	}
	client, err := c.client(referenceTo(o))
	if err != nil || !changed {
		return err
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"managedFields": entries, "resourceVersion": o.GetResourceVersion()}})
	if err != nil {
		return err
	}
	_, err = client.Patch(ctx, o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// get returns an object as it is in the cluster, or nil if it does not exist.
func (c *objects) get(ctx context.Context, r reference) (*unstructured.Unstructured, error) {
	client, err := c.client(r)
	if errors.Is(err, errUnknownKind) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	o, err := client.Get(ctx, r.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return o, nil
}

// owned returns an object of an addon. It returns nil if the object is gone, is being deleted, or another addon has taken it over.
func (c *objects) owned(ctx context.Context, r reference, addon string) (*unstructured.Unstructured, error) {
	o, err := c.get(ctx, r)
	if err != nil {
		return nil, about(err, "get %s", r)
	}
	if o == nil || o.GetDeletionTimestamp() != nil {
		return nil, nil
	}
	if o.GetAnnotations()[ownerAnnotation] != addon {
		return nil, nil
	}
	return o, nil
}

// remove deletes o, and no newer object of the same name.
func (c *objects) remove(ctx context.Context, o *unstructured.Unstructured) error {
	client, err := c.client(referenceTo(o))
	if err != nil {
		return err
	}
	return client.Delete(ctx, o.GetName(), metav1.DeleteOptions{
		PropagationPolicy: new(metav1.DeletePropagationBackground), Preconditions: &metav1.Preconditions{UID: new(o.GetUID())},
	})
}
