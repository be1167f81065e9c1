package deploy

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// Group is files that do not lie in the manifests directory. The names of their Addons begin with Name and a dot, which that of a file there
// never has.
type Group struct {
	Name  string
	Files map[string]string // by their paths
	// Prune makes the files that have left the group count as files without objects.
	Prune bool
}

func (g Group) manifests() (all []Manifest) {
	taken := names{}
	for _, path := range slices.Sorted(maps.Keys(g.Files)) {
		all = append(all, Manifest{Name: g.Name + "." + taken.take(path), Source: g.Name + ": " + path, Text: []byte(g.Files[path])})
	}
	return all
}

// SyncGroup is Sync for the files of g. Without Prune, a file that has left g deletes no object, and its Addon says that it is removed.
func (a *Applier) SyncGroup(ctx context.Context, g Group) error {
	all, err := listAddons(ctx, a.addons)
	if err != nil {
		return err
	}
	manifests, c := g.manifests(), a.objects()
	for _, addon := range all {
		stays := slices.ContainsFunc(manifests, func(m Manifest) bool { return m.Name == addon.name })
		switch {
		case stays || !strings.HasPrefix(addon.name, g.Name+"."):
		case g.Prune:
			manifests = append(manifests, Manifest{Name: addon.name, Source: addon.Spec.Source})
		case addon.Status.State != stateRemoved:
			err = errors.Join(err, a.retireAddon(ctx, c, addon))
		}
	}
	return errors.Join(a.Sync(ctx, manifests...), err)
}

// Applied returns the objects of those kinds that g has applied, as they are now.
func (a *Applier) Applied(ctx context.Context, g Group, kinds ...string) (found []*unstructured.Unstructured, _ error) {
	c := a.objects()
	for _, m := range g.manifests() {
		u, err := a.load(ctx, m)
		if err != nil {
			return nil, err
		}
		for _, r := range u.stored.Status.Objects {
			if !slices.Contains(kinds, r.Kind) {
				continue
			}
			o, err := c.owned(ctx, r, m.Name)
			if err != nil {
				return nil, err
			}
			if o != nil {
				found = append(found, o)
			}
		}
	}
	return found, nil
}
