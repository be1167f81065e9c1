package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// resourcePolicy with the value "keep" on an object in the cluster stops `helm upgrade` from deleting it. `helm uninstall` looks only at
// the chart's own text.
const resourcePolicy = "helm.sh/resource-policy"

// Upgrade is what Helm is about to do to the release of a HelmChart. Its manifests are YAML documents as Helm renders them.
type Upgrade struct {
	ChartNamespace, ChartName string
	Namespace                 string // of the release
	Old, New                  string // the release's manifest before and after
	Hooks                     string // the manifest of the hooks that will run
}

// HoldsData reports whether deleting the objects of a release's manifest would delete data.
func (a *Applier) HoldsData(ctx context.Context, namespace, manifest string) (bool, error) {
	all, err := parseRendered(manifest, namespace)
	if err != nil {
		return false, err
	}
	holders, err := a.objects().toKeep(ctx, all)
	return len(holders) > 0, err
}

// Guard makes Helm keep the objects that hold data and that an upgrade would delete, and lists them in an Addon of the chart. If the
// upgrade would delete data in a way that Helm cannot be told to skip, Guard returns an error that says how to allow it.
func (a *Applier) Guard(ctx context.Context, up Upgrade) error {
	c := a.objects()
	old, errOld := parseRendered(up.Old, up.Namespace)
	wanted, errNew := parseRendered(up.New, up.Namespace)
	hooks, errHooks := parseRendered(up.Hooks, up.Namespace)
	if err := errors.Join(errOld, errNew, errHooks); err != nil {
		return err
	}
	if err := c.checkUpgrade(ctx, wanted, hooks); err != nil {
		return err
	}
	inChart := namedBy(wanted)
	dropped := slices.DeleteFunc(old, func(o *unstructured.Unstructured) bool { return inChart.has(referenceTo(o)) })
	holders, err := c.toKeep(ctx, dropped)
	if err != nil {
		return err
	}
	u, err := a.load(ctx, Manifest{
		Name:   builtInPrefix + "chart." + up.ChartNamespace + "." + up.ChartName,
		Source: "HelmChart " + up.ChartNamespace + "/" + up.ChartName,
	})
	if err != nil {
		return err
	}
	next := status{State: stateApplied}
	for _, k := range u.stored.Status.Kept {
		if !inChart.has(k.Object) {
			next.Kept = append(next.Kept, k)
		} else if err := c.annotate(ctx, k.Object, nil); err != nil { // it is back in the chart
			return err
		}
	}
	for _, h := range holders {
		// An object that has moved to a manifest stays that manifest's.
		owner := cmp.Or(h.owner, u.Name)
		if err := c.annotate(ctx, h.Object, map[string]string{resourcePolicy: "keep", ownerAnnotation: owner}); err != nil {
			return err
		}
		if owner == u.Name && !lists(next.Kept, h.Object) {
			next.Kept = append(next.Kept, h.kept)
		}
	}
	return a.store(ctx, u, next)
}

// checkUpgrade returns an error if applying the wanted objects or running the hooks would delete data.
func (c *objects) checkUpgrade(ctx context.Context, wanted, hooks []*unstructured.Unstructured) error {
	for _, o := range wanted {
		if err := c.checkScale(ctx, o, "helm"); err != nil {
			return fmt.Errorf("%s: %w", referenceTo(o), err)
		}
	}
	// Helm deletes the object of a hook before or after it runs the hook, whatever its resource policy says.
	holders, err := c.toKeep(ctx, slices.DeleteFunc(slices.Clone(hooks), func(o *unstructured.Unstructured) bool {
		return o.GetKind() == definitionKind // except these
	}))
	if err != nil || len(holders) == 0 {
		return err
	}
	h := holders[0]
	return fmt.Errorf("not upgraded, because Helm would delete the hook %s, and %s; to allow that, run: %s %s=true",
		h.Object, h.Reason, h.Object.command("annotate --overwrite"), PruneAnnotation)
}

// holder is an object in the cluster that Helm must not delete.
type holder struct {
	kept
	owner string // the Addon that it belongs to, if any
}

// toKeep returns those of a chart's objects that exist and that Cairn must not delete.
func (c *objects) toKeep(ctx context.Context, rendered []*unstructured.Unstructured) ([]holder, error) {
	var all []holder
	for _, r := range rendered {
		o, err := c.get(ctx, referenceTo(r))
		if err != nil {
			return nil, fmt.Errorf("get %s: %w", referenceTo(r), err)
		}
		if o == nil || o.GetDeletionTimestamp() != nil {
			continue
		}
		reason, err := c.whyKeep(ctx, o)
		if err != nil {
			return nil, fmt.Errorf("%s may hold data: %w", referenceTo(o), err)
		}
		if reason != "" {
			all = append(all, holder{keep(o, reason), o.GetAnnotations()[ownerAnnotation]})
		}
	}
	return all, nil
}

// annotate replaces the annotations that Guard has put on an object, if that exists.
func (c *objects) annotate(ctx context.Context, r reference, annotations map[string]string) error {
	now, err := c.get(ctx, r)
	if now == nil {
		return err
	}
	client, err := c.client(r)
	if err != nil {
		return err
	}
	o := &unstructured.Unstructured{}
	o.SetGroupVersionKind(now.GroupVersionKind())
	o.SetName(r.Name)
	o.SetUID(now.GetUID()) // never create it
	o.SetAnnotations(annotations)
	options := applyOptions
	options.FieldManager = "cairn-keep"
	if _, err := client.Apply(ctx, r.Name, o, options); err != nil {
		return fmt.Errorf("annotate %s: %w", r, err)
	}
	return nil
}

// parseRendered returns the named objects of a release's manifest, by default in namespace. Unlike parse it takes whatever Helm takes,
// such as a key that is given twice.
func parseRendered(manifest, namespace string) ([]*unstructured.Unstructured, error) {
	var all []*unstructured.Unstructured
	add := func(item runtime.Object) error {
		if o, ok := item.(*unstructured.Unstructured); ok && o.GetName() != "" {
			o.SetNamespace(cmp.Or(o.GetNamespace(), namespace))
			all = append(all, o)
		}
		return nil
	}
	documents := yaml.NewYAMLToJSONDecoder(strings.NewReader(manifest))
	for {
		o := &unstructured.Unstructured{}
		err := documents.Decode(&o.Object)
		switch {
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
		case o.IsList():
			err = o.EachListItem(add)
		default:
			err = add(o)
		}
		if err != nil {
			return nil, fmt.Errorf("read the release's manifest: %w", err)
		}
	}
}
