// Package deploy applies manifests: the files of a server's manifests directory, and the objects of the add-ons.
//
// Each manifest has an Addon (k3s.cattle.io/v1) in kube-system, which shows its state and lists its objects. An object is on that list
// before it is created and until it is deleted, so a power cut leaves none behind.
//
// An object that leaves its manifest is deleted, unless data would go with it: keep.go decides. The Addon then lists it as kept. The same
// rule guards Helm's upgrades, in release.go.
package deploy

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/kube/addons/event"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/smallfile"
)

//go:embed crd.yaml
var definition []byte

var resource = schema.GroupVersionResource{Group: "k3s.cattle.io", Version: "v1", Resource: "addons"}

// builtInPrefix begins the names of the add-ons' Addons.
const builtInPrefix = "cairn-"

// Manifest is objects that belong together. One without objects prunes those that it had. Its Addon goes with the last of them.
type Manifest struct {
	Name   string // of its Addon
	Source string // for people
	Text   []byte // YAML or JSON documents

	node    string // the server that has its file, which is at Source and takes the place of Text
	problem error  // why its file cannot be used
}

// BuiltIn returns the manifest of an add-on.
func BuiltIn(addon string, text []byte) Manifest {
	return Manifest{Name: builtInPrefix + addon, Source: "built in", Text: text}
}

// IsBuiltIn reports whether an add-on has applied an object, and nobody else has written to it.
func IsBuiltIn(o metav1.Object) bool {
	byOthers := slices.ContainsFunc(o.GetManagedFields(), func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Manager != applyOptions.FieldManager && entry.Subresource == ""
	})
	return strings.HasPrefix(o.GetAnnotations()[ownerAnnotation], builtInPrefix) && !byOthers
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
	return &objects{dynamic: a.dynamic, discovery: a.client.Discovery(), kinds: map[[2]string]metav1.APIResource{}}
}

// awaitKind waits until the cluster serves the kind of a CustomResourceDefinition.
func awaitKind(ctx context.Context, c *objects, definition *unstructured.Unstructured) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	group, _, _ := unstructured.NestedString(definition.Object, "spec", "group")
	kind, _, _ := unstructured.NestedString(definition.Object, "spec", "names", "kind")
	version := servedVersion(definition)
	if version == "" {
		return nil
	}
	if retry.Poll(ctx, 100*time.Millisecond, func(context.Context) bool {
		_, err := c.client(reference{APIVersion: group + "/" + version, Kind: kind})
		return err == nil
	}) != nil {
		return refusal("%s: the API server does not serve its kind", referenceTo(definition))
	}
	return nil
}

// servedVersion returns a version that a CustomResourceDefinition serves, or "". It prefers the stored one, which needs no conversion.
func servedVersion(definition *unstructured.Unstructured) (name string) {
	versions, _, _ := unstructured.NestedSlice(definition.Object, "spec", "versions")
	for _, v := range versions {
		version, _ := v.(map[string]any)
		better := name == "" || version["storage"] == true
		if version["served"] == true && better {
			name = fmt.Sprint(version["name"])
		}
	}
	return name
}

// Exists reports whether a manifest has objects in the cluster. Those that have left it and were kept do not count.
func (a *Applier) Exists(ctx context.Context, m Manifest) (bool, error) {
	u, err := a.load(ctx, m)
	if err != nil {
		return false, err
	}
	return len(u.stored.Status.Objects) > 0, nil
}

// Unfinished reports whether the last Sync of a manifest failed or was interrupted, as by a power cut.
func (a *Applier) Unfinished(ctx context.Context, m Manifest) (bool, error) {
	u, err := a.load(ctx, m)
	if err != nil {
		return false, err
	}
	return u.stored.Status.unfinished(), nil
}

// Abandon gives up a manifest that is Unfinished: its Addon forgets the failure and the objects, which stay in the cluster. It does
// nothing to any other manifest.
func (a *Applier) Abandon(ctx context.Context, m Manifest) error {
	u, err := a.load(ctx, m)
	if err != nil || !u.stored.Status.unfinished() {
		return err
	}
	return a.store(ctx, u, status{State: stateApplied, Kept: u.stored.Status.Kept})
}

// state is the content of an Addon.
type state struct {
	Spec struct {
		Source string `json:"source"`
	} `json:"spec"`
	Status status `json:"status"`
}

// summaryAnnotation of an Addon has its error without values; see failure. It is no field of the status, because a server of an earlier
// release would take that out of the definition.
const summaryAnnotation = "cairn-os.io/error"

func (s *state) read(addon *unstructured.Unstructured) error {
	err := runtime.DefaultUnstructuredConverter.FromUnstructured(addon.Object, s)
	s.Status.Summary = addon.GetAnnotations()[summaryAnnotation]
	return err
}

type status struct {
	State    string    `json:"state"`
	Error    string    `json:"error,omitempty"` // may quote values
	Summary  string    `json:"-"`               // of Error, kept in summaryAnnotation
	Warnings []warning `json:"warnings,omitempty"`
	// Node is the server whose file has the error or the warnings. It takes them back when the file is gone.
	Node    string      `json:"node,omitempty"`
	Objects []reference `json:"objects,omitempty"`
	Kept    []kept      `json:"kept,omitempty"`
	// KeptNames is Kept in one line, for kubectl's column. write sets it.
	KeptNames string `json:"keptNames,omitempty"`
}

func (s status) unfinished() bool { return s.State == stateApplying || s.State == stateFailed }

// The states of an Addon.
const (
	stateApplying = "Applying"
	stateApplied  = "Applied"
	stateFailed   = "Failed"
	stateRemoved  = "Removed" // its file had an error or warnings, and is gone; or it has left a Group
)

// storedAddon is an Addon as it is in the cluster.
type storedAddon struct {
	state
	name, resourceVersion string
}

func listAddons(ctx context.Context, addons dynamic.ResourceInterface) ([]storedAddon, error) {
	list, err := addons.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var all []storedAddon
	for _, item := range list.Items {
		addon := storedAddon{name: item.GetName(), resourceVersion: item.GetResourceVersion()}
		if err := addon.read(&item); err != nil {
			return nil, fmt.Errorf("addon %s: %w", addon.name, err)
		}
		all = append(all, addon)
	}
	return all, nil
}

// update is a manifest during a Sync.
type update struct {
	Manifest
	stored   state
	wanted   []reference
	applied  map[types.UID]bool
	warnings []warning
	unusable bool // its text is at fault, whatever the cluster is like
}

// text returns the manifest's text. A file is read when it is needed, so that only one is in memory at a time.
func (u *update) text() ([]byte, error) {
	if u.node == "" {
		return u.Text, nil
	}
	text, err := smallfile.Read(u.Source, maxFile)
	if errors.Is(err, smallfile.ErrTooLarge) {
		err = errLargeFile
	}
	return text, err
}

func (u *update) warn(o reference, text string) {
	if w := (warning{o, nodeevent.Cut(text)}); len(u.warnings) < maxWarnings && !slices.Contains(u.warnings, w) {
		u.warnings = append(u.warnings, w)
	}
}

// load begins the update of a manifest, with what its Addon says.
func (a *Applier) load(ctx context.Context, m Manifest) (*update, error) {
	u := &update{Manifest: m, applied: map[types.UID]bool{}}
	stored, err := a.addons.Get(ctx, m.Name, metav1.GetOptions{})
	if err == nil {
		err = u.stored.read(stored)
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("addon %s: %w", m.Name, err)
	}
	u.stored.Status.KeptNames = ""
	if m.node != "" && u.stored.Spec.Source != m.Source { // another file had this name, and deleting a file deletes no object
		u.stored.Status.Objects = nil
	}
	return u, nil
}

// Sync applies the manifests in order, and then prunes the objects that have left them. So an object may move from one to another.
// If one fails, the others are applied. Its Addon says why it failed. So do an Event and the error, which quote no value. Sync writes
// nothing if nothing has changed.
func (a *Applier) Sync(ctx context.Context, manifests ...Manifest) error {
	_, err := a.sync(ctx, manifests)
	return err
}

// sync is Sync, and also returns the manifests that need no further attempt until they change: those that are applied, and with their
// problem those that cannot be parsed.
func (a *Applier) sync(ctx context.Context, manifests []Manifest) (settled []Manifest, err error) {
	c := a.objects()
	var updates, failed []*update
	for _, m := range manifests {
		u, err := a.load(ctx, m)
		if err != nil {
			return nil, err
		}
		if u.problem == nil {
			u.problem = a.apply(ctx, c, u)
		}
		if u.problem != nil {
			failed = append(failed, u)
		}
		updates = append(updates, u)
	}
	var errs []error
	heirs := &heirs{failed: failed}
	for _, u := range updates {
		if u.problem == nil {
			u.problem = a.prune(ctx, c, u, heirs)
		}
		if u.problem == nil || u.unusable {
			settled = append(settled, u.Manifest)
		}
		if u.problem == nil {
			continue
		}
		if ctx.Err() != nil { // the manifest is not at fault
			return settled, ctx.Err()
		}
		s := u.stored.Status
		s.State, s.Warnings = stateFailed, u.warnings
		s.Error, s.Summary = nodeevent.Cut(u.problem.Error()), nodeevent.Cut(summarize(u.problem))
		errs = append(errs, fmt.Errorf("addon %s: %s", u.Name, s.Summary))
		if err := a.store(ctx, u, s); err != nil {
			errs = append(errs, fmt.Errorf("write the addon %s: %s", u.Name, summarize(err)))
		}
	}
	return settled, errors.Join(errs...)
}

func (a *Applier) apply(ctx context.Context, c *objects, u *update) error {
	text, err := u.text()
	if err != nil {
		u.unusable = errors.Is(err, errLargeFile)
		return err
	}
	all, err := parse(text)
	if err != nil {
		u.unusable = true
		return err
	}
	rank := map[string]int{"Namespace": -2, definitionKind: -1} // other objects need these
	slices.SortStableFunc(all, func(x, y *unstructured.Unstructured) int { return rank[x.GetKind()] - rank[y.GetKind()] })
	listed := slices.Clone(u.stored.Status.Objects)
	isListed := sets.New(listed...)
	for _, o := range all {
		r := referenceTo(o)
		u.wanted = append(u.wanted, r)
		if !isListed.Has(r) {
			listed = append(listed, r)
			isListed.Insert(r)
		}
	}
	if len(listed) > len(u.stored.Status.Objects) {
		inManifest := namedBy(all)
		stillKept := slices.DeleteFunc(slices.Clone(u.stored.Status.Kept), func(k kept) bool { return inManifest.has(k.Object) })
		if err := a.store(ctx, u, status{State: stateApplying, Objects: listed, Kept: stillKept}); err != nil {
			return err
		}
	}
	// One object may wait for a later one, such as an Issuer for the HelmChart that defines its kind.
	var problems []error
	for _, o := range all {
		now, err := c.apply(withWarnings(ctx, func(text string) { u.warn(referenceTo(o), text) }), o, u.Name)
		if err == nil {
			u.applied[now.GetUID()] = true
			if o.GetKind() == definitionKind {
				err = awaitKind(ctx, c, o)
			}
		}
		if err != nil {
			problems = append(problems, err)
		}
	}
	return several(problems)
}

// store writes the Addon if it differs, and reports the outcome by Events.
func (a *Applier) store(ctx context.Context, u *update, s status) error {
	next := state{Status: s}
	next.Spec.Source, next.Status.Node = u.Source, ""
	if s.Error != "" || len(s.Warnings) > 0 {
		next.Status.Node = u.node
		if stored := u.stored.Status; stored.Node != "" && stored.Error == s.Error && slices.Equal(stored.Warnings, s.Warnings) {
			next.Status.Node = stored.Node // several servers may have the file, and must not write in turn
		}
	}
	if reflect.DeepEqual(next, u.stored) {
		return nil
	}
	o, err := a.write(ctx, u.Name, "", next)
	if o == nil {
		return err
	}
	for _, k := range s.Kept {
		if !lists(u.stored.Status.Kept, k.Object) {
			a.events.Eventf(o, corev1.EventTypeWarning, "KeptObject", "%s is no longer in %s. Cairn kept it, because %s. To delete it, run: %s",
				k.Object, u.Source, k.Reason, k.Remove)
		}
	}
	for _, w := range s.Warnings {
		if !slices.Contains(u.stored.Status.Warnings, w) {
			a.events.Eventf(o, corev1.EventTypeWarning, "Warning", "%s", w.summary())
		}
	}
	u.stored = next
	switch {
	case s.State == stateApplied && len(s.Objects) > 0:
		a.events.Eventf(o, corev1.EventTypeNormal, "AppliedManifest", "Applied %d objects (%s)", len(s.Objects), u.Source)
	case s.State == stateFailed:
		a.events.Eventf(o, corev1.EventTypeWarning, "ApplyManifestFailed", "%s: %s", u.Source, s.Summary)
	}
	return nil
}

// write writes an Addon and returns it. If the Addon has nothing to tell, write deletes it and returns nil. With a resourceVersion it
// fails if the Addon has changed since.
func (a *Applier) write(ctx context.Context, name, resourceVersion string, s state) (*unstructured.Unstructured, error) {
	settled := s.Status.State == stateApplied || s.Status.State == stateRemoved
	if settled && len(s.Status.Objects)+len(s.Status.Kept) == 0 {
		var options metav1.DeleteOptions
		if resourceVersion != "" {
			options.Preconditions = &metav1.Preconditions{ResourceVersion: &resourceVersion}
		}
		if err := a.addons.Delete(ctx, name, options); !apierrors.IsNotFound(err) {
			return nil, err
		}
		return nil, nil
	}
	var names []string
	for _, k := range s.Status.Kept {
		names = append(names, k.Object.String())
	}
	s.Status.KeptNames = strings.Join(names, ", ")
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&s)
	if err != nil {
		return nil, err
	}
	o := &unstructured.Unstructured{Object: fields}
	o.SetGroupVersionKind(resource.GroupVersion().WithKind("Addon"))
	o.SetName(name)
	o.SetResourceVersion(resourceVersion)
	if s.Status.Summary != "" {
		o.SetAnnotations(map[string]string{summaryAnnotation: s.Status.Summary})
	}
	return a.addons.Apply(ctx, name, o, applyOptions)
}
