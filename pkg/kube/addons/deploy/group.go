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
}

func (g Group) manifests() (all []Manifest) {
	taken := names{}
	for _, path := range slices.Sorted(maps.Keys(g.Files)) {
		all = append(all, Manifest{Name: g.Name + "." + taken.take(path), Source: g.Name + ": " + path, Text: []byte(g.Files[path])})
	}
	return all
}

// SyncGroup is Sync for the files of g. As in the manifests directory, a file that has left g deletes no object, and its errors end.
func (a *Applier) SyncGroup(ctx context.Context, g Group) error {
	manifests := g.manifests()
	err := a.Sync(ctx, manifests...)
	all, listErr := listAddons(ctx, a.addons)
	c := a.objects()
	for _, addon := range all {
		left := strings.HasPrefix(addon.name, g.Name+".") && !slices.ContainsFunc(manifests, func(m Manifest) bool { return m.Name == addon.name })
		if left && (addon.Status.unfinished() || len(addon.Status.Warnings) > 0) {
			err = errors.Join(err, a.retireAddon(ctx, c, addon))
		}
	}
	return errors.Join(err, listErr)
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
