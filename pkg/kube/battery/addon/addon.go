// Package addon applies manifests: the files of a server's manifests directory, and the objects of the batteries.
//
// Each manifest has an Addon (k3s.cattle.io/v1) in kube-system, which shows its state and lists its objects. An object is on that list
// before it is created and until it is deleted, so a power cut leaves none behind.
package addon

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/kube/battery/event"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

//go:embed crd.yaml
var definition []byte

var resource = schema.GroupVersionResource{Group: "k3s.cattle.io", Version: "v1", Resource: "addons"}

// builtInPrefix begins the names of the batteries' Addons.
const builtInPrefix = "cairn-"

// Manifest is objects that belong together. One without objects deletes those that it had, and its Addon.
type Manifest struct {
	Name   string // of its Addon
	Source string // for people
	Text   []byte // YAML or JSON documents

	problem error // why its file cannot be used
}

// BuiltIn returns the manifest of a battery.
func BuiltIn(battery string, text []byte) Manifest {
	return Manifest{Name: builtInPrefix + battery, Source: "built in", Text: text}
}

// Applier applies manifests to a cluster. Goroutines may share it.
type Applier struct {
	client  kubernetes.Interface
	dynamic dynamic.Interface
	addons  dynamic.ResourceInterface
	events  record.EventRecorder
}

// New defines the kind Addon in the cluster, and returns an Applier that works until ctx ends.
func New(ctx context.Context, client kubernetes.Interface, d dynamic.Interface) (*Applier, error) {
	a := &Applier{client: client, dynamic: d, addons: d.Resource(resource).Namespace(metav1.NamespaceSystem)}
	parsed, err := parse(definition)
	if err != nil {
		return nil, err
	}
	c := a.objects()
	if _, err := c.apply(ctx, parsed[0], ""); err != nil {
		return nil, err
	}
	if err := awaitKind(ctx, c, parsed[0]); err != nil {
		return nil, err
	}
	a.events = event.NewRecorder(ctx, client, "addons")
	return a, nil
}

func (a *Applier) objects() *objects {
	return &objects{a.dynamic, a.client.Discovery(), map[[2]string]metav1.APIResource{}}
}

// awaitKind waits until the cluster serves the kind of a CustomResourceDefinition.
func awaitKind(ctx context.Context, c *objects, definition *unstructured.Unstructured) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	group, _, _ := unstructured.NestedString(definition.Object, "spec", "group")
	kind, _, _ := unstructured.NestedString(definition.Object, "spec", "names", "kind")
	versions, _, _ := unstructured.NestedSlice(definition.Object, "spec", "versions")
	for _, v := range versions {
		if version, _ := v.(map[string]any); version["served"] == true {
			return retry.Poll(ctx, 100*time.Millisecond, func(context.Context) bool {
				_, err := c.client(reference{APIVersion: fmt.Sprint(group, "/", version["name"]), Kind: kind})
				return err == nil
			})
		}
	}
	return nil
}

// Exists reports whether a manifest has been applied.
func (a *Applier) Exists(ctx context.Context, m Manifest) (bool, error) {
	_, err := a.addons.Get(ctx, m.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

// state is the content of an Addon.
type state struct {
	Spec struct {
		Source string `json:"source"`
	} `json:"spec"`
	Status status `json:"status"`
}

type status struct {
	State   string      `json:"state"`
	Error   string      `json:"error,omitempty"`
	Objects []reference `json:"objects,omitempty"`
}

// update is a manifest during a Sync.
type update struct {
	Manifest
	stored  state
	wanted  []reference
	applied map[types.UID]bool
}

// Sync applies the manifests in order, and then deletes the objects that have left them. So an object may move from one to another.
// If one fails, the others are applied, but nothing is deleted: it may have moved to that one. Its Addon and an Event say why it
// failed, and so does the error. Sync writes nothing if nothing has changed.
func (a *Applier) Sync(ctx context.Context, manifests ...Manifest) error {
	c := a.objects()
	var updates []*update
	var failed string
	for _, m := range manifests {
		u := &update{Manifest: m, applied: map[types.UID]bool{}}
		stored, err := a.addons.Get(ctx, m.Name, metav1.GetOptions{})
		if err == nil {
			err = runtime.DefaultUnstructuredConverter.FromUnstructured(stored.Object, &u.stored)
		}
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("addon %s: %w", m.Name, err)
		}
		if u.problem == nil {
			u.problem = a.apply(ctx, c, u)
		}
		if u.problem != nil {
			failed = u.Name
		}
		updates = append(updates, u)
	}
	var problems []error
	for _, u := range updates {
		if u.problem == nil {
			u.problem = a.prune(ctx, c, u, failed)
		}
		if u.problem != nil {
			problems = append(problems, fmt.Errorf("addon %s: %w", u.Name, u.problem),
				a.store(ctx, u, status{"Failed", nodeevent.Cut(u.problem.Error()), u.stored.Status.Objects}))
		}
	}
	return errors.Join(problems...)
}

func (a *Applier) apply(ctx context.Context, c *objects, u *update) error {
	all, err := parse(u.Text)
	if err != nil {
		return err
	}
	rank := map[string]int{"Namespace": -2, definitionKind: -1} // other objects need these
	slices.SortStableFunc(all, func(x, y *unstructured.Unstructured) int { return rank[x.GetKind()] - rank[y.GetKind()] })
	listed := slices.Clone(u.stored.Status.Objects)
	for _, o := range all {
		u.wanted = append(u.wanted, referenceTo(o))
		if !slices.Contains(listed, referenceTo(o)) {
			listed = append(listed, referenceTo(o))
		}
	}
	if len(listed) > len(u.stored.Status.Objects) {
		if err := a.store(ctx, u, status{State: "Applying", Objects: listed}); err != nil {
			return err
		}
	}
	// One object may wait for a later one, such as an Issuer for the HelmChart that defines its kind.
	var problems []error
	for _, o := range all {
		now, err := c.apply(ctx, o, u.Name)
		if err == nil {
			u.applied[now.GetUID()] = true
			if o.GetKind() == definitionKind {
				err = awaitKind(ctx, c, o)
			}
		}
		problems = append(problems, err)
	}
	return errors.Join(problems...)
}

// prune deletes the objects that have left a manifest, unless failed names another one.
func (a *Applier) prune(ctx context.Context, c *objects, u *update, failed string) error {
	for _, r := range slices.Backward(u.stored.Status.Objects) {
		if slices.Contains(u.wanted, r) {
			continue
		}
		if failed != "" {
			return fmt.Errorf("%s %s is not deleted while the addon %s fails, because it may have moved there", r.Kind, r.Name, failed)
		}
		if err := c.remove(ctx, r, u); err != nil {
			return fmt.Errorf("delete %s %s: %w", r.Kind, r.Name, err)
		}
	}
	if len(u.wanted) > 0 {
		return a.store(ctx, u, status{State: "Applied", Objects: u.wanted})
	}
	if err := a.addons.Delete(ctx, u.Name, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
		return err
	}
	return nil
}

// store writes the Addon if it differs, and reports the outcome by an Event.
func (a *Applier) store(ctx context.Context, u *update, s status) error {
	next := state{Status: s}
	next.Spec.Source = u.Source
	if reflect.DeepEqual(next, u.stored) {
		return nil
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&next)
	if err != nil {
		return err
	}
	o := &unstructured.Unstructured{Object: fields}
	o.SetGroupVersionKind(resource.GroupVersion().WithKind("Addon"))
	o.SetName(u.Name)
	if o, err = a.addons.Apply(ctx, u.Name, o, applyOptions); err != nil {
		return err
	}
	u.stored = next
	switch s.State {
	case "Applied":
		a.events.Eventf(o, corev1.EventTypeNormal, "AppliedManifest", "Applied %d objects (%s)", len(s.Objects), u.Source)
	case "Failed":
		a.events.Eventf(o, corev1.EventTypeWarning, "ApplyManifestFailed", "%s: %s", u.Source, s.Error)
	}
	return nil
}
