package openapi

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/emicklei/go-restful/v3"
	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	informers "k8s.io/apiextensions-apiserver/pkg/client/informers/externalversions/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/kube/changes"
)

// groupVersion is what one document of version 3 describes.
type groupVersion struct {
	hash    string              // changes when the document may have changed
	builtIn *restful.WebService // nil: the resources are CRDs
	version string              // of the CRDs
	crds    []string            // their names
}

// catalog knows which group versions exist. It must be cheap, because the API server itself asks for the list every five seconds.
type catalog struct {
	build   string
	builtIn func() map[string]groupVersion
	crds    cache.SharedIndexInformer // without their schemas
	start   func()                    // starts crds, the first time
}

// newCatalog returns a catalog that watches the CRDs from its first use until ctx ends.
func newCatalog(ctx context.Context, o Options) *catalog {
	c := &catalog{build: digest(o.Build), crds: informers.NewCustomResourceDefinitionInformer(o.Client, 0, nil)}
	_ = c.crds.SetTransform(withoutSchemas) // it fails only after the start
	c.start = sync.OnceFunc(func() { go c.crds.RunWithContext(ctx) })
	c.builtIn = sync.OnceValue(func() map[string]groupVersion {
		all := map[string]groupVersion{}
		for _, container := range slices.Backward(o.Routes()) { // the first server that has a path answers it
			for _, service := range container.RegisteredWebServices() {
				all[strings.TrimPrefix(service.RootPath(), "/")] = groupVersion{hash: digest(c.build, routesOf(service)), builtIn: service}
			}
		}
		return all
	})
	return c
}

func withoutSchemas(object any) (any, error) {
	if crd, ok := object.(*apiextensionsv1.CustomResourceDefinition); ok {
		crd.ObjectMeta = metav1.ObjectMeta{Name: crd.Name, UID: crd.UID, ResourceVersion: crd.ResourceVersion}
		for i := range crd.Spec.Versions {
			crd.Spec.Versions[i].Schema = nil
		}
	}
	return object, nil
}

// list returns all group versions by their paths, such as apis/apps/v1. It waits for the CRDs until ctx ends.
func (c *catalog) list(ctx context.Context) (map[string]groupVersion, error) {
	c.start()
	if !cache.WaitForCacheSync(ctx.Done(), c.crds.HasSynced) {
		return nil, errors.New("the CRDs are not known yet")
	}
	crds := slices.DeleteFunc(changes.List[apiextensionsv1.CustomResourceDefinition](c.crds), func(crd *apiextensionsv1.CustomResourceDefinition) bool {
		return !apihelpers.IsCRDConditionTrue(crd, apiextensionsv1.Established)
	})
	slices.SortFunc(crds, func(a, b *apiextensionsv1.CustomResourceDefinition) int { return strings.Compare(a.Name, b.Name) })
	all := map[string]groupVersion{}
	for _, crd := range crds {
		for _, v := range crd.Spec.Versions {
			if !v.Served {
				continue
			}
			path := "apis/" + crd.Spec.Group + "/" + v.Name
			others := all[path]
			all[path] = groupVersion{
				hash: digest(c.build, others.hash, string(crd.UID), crd.ResourceVersion), version: v.Name, crds: append(others.crds, crd.Name),
			}
		}
	}
	maps.Copy(all, c.builtIn())
	return all, nil
}

// routesOf lists the routes of a service, which depend on the API server's --runtime-config.
func routesOf(service *restful.WebService) string {
	var all []string
	for _, r := range service.Routes() {
		all = append(all, r.Method+" "+r.Path)
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}

func digest(texts ...string) string {
	return fmt.Sprintf("%X", sha256.Sum256([]byte(strings.Join(texts, "\x00"))))
}
