package openapi

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/emicklei/go-restful/v3"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	crdbuilder "k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/server/mux"
	"k8s.io/apiserver/pkg/server/routes"
	"k8s.io/kube-openapi/pkg/aggregator"
	"k8s.io/kube-openapi/pkg/builder"
	"k8s.io/kube-openapi/pkg/common"
	"k8s.io/kube-openapi/pkg/common/restfuladapter"
	"k8s.io/kube-openapi/pkg/handler"
	"k8s.io/kube-openapi/pkg/handler3"
	"k8s.io/kube-openapi/pkg/validation/spec"
)

// documents builds documents, and keeps them until they are out of date. It is not safe for concurrent use, but the handlers that it
// returns are.
type documents struct {
	Options
	configV3 common.OpenAPIV3Config // a copy, because upstream's builders store references to their results in it

	built map[string]document // by the path of a group version, or pathV2
}

type document struct {
	hash    string // of what it was built from
	handler http.Handler
}

func newDocuments(o Options) *documents {
	return &documents{Options: o, configV3: *o.V3, built: map[string]document{}}
}

// get returns the document at path. It calls install, which builds it and registers its handler, unless it has one with that hash.
func (d *documents) get(path, hash string, install func(*mux.PathRecorderMux) error) (http.Handler, error) {
	if d.built[path].hash != hash {
		delete(d.built, path) // two may not fit into memory
		paths := mux.NewPathRecorderMux("openapi")
		if err := install(paths); err != nil {
			return nil, err
		}
		d.built[path] = document{hash, paths}
	}
	return d.built[path].handler, nil
}

// v3 returns the document of the group version at path.
func (d *documents) v3(ctx context.Context, path string, described groupVersion) (http.Handler, error) {
	h, err := d.get(path, described.hash, func(paths *mux.PathRecorderMux) error {
		if described.builtIn != nil {
			routes.OpenAPI{V3Config: d.withDefinitions()}.InstallV3(restful.NewContainer().Add(described.builtIn), paths)
			return nil
		}
		parts, err := buildCRDs(ctx, d, described, crdbuilder.BuildOpenAPIV3, crdbuilder.Options{IncludeSelectableFields: true})
		if err != nil {
			return err
		}
		merged, err := crdbuilder.MergeSpecsV3(parts...)
		if err != nil {
			return fmt.Errorf("merge CRDs: %w", err)
		}
		service := handler3.NewOpenAPIService()
		service.UpdateGroupVersion(path, merged)
		return service.RegisterOpenAPIV3VersionedService(pathV3, paths)
	})
	if err != nil {
		return nil, err
	}
	return immutableAt(described.hash, h), nil
}

// withDefinitions returns the settings for version 3 with the schemas of all types, which the builder would make anew for each document.
func (d *documents) withDefinitions() *common.OpenAPIV3Config {
	c := &d.configV3
	if c.Definitions == nil {
		c.Definitions = c.GetDefinitions(func(name string) spec.Ref {
			name, _ = c.GetDefinitionName(name)
			return spec.MustCreateRef("#/components/schemas/" + common.EscapeJsonPointer(name))
		})
	}
	return c
}

// buildCRDs reads the CRDs of a group version and calls build for each. As upstream does, it leaves out one that cannot be built.
func buildCRDs[T any](ctx context.Context, d *documents, described groupVersion,
	build func(*apiextensionsv1.CustomResourceDefinition, string, crdbuilder.Options) (T, error), o crdbuilder.Options,
) (parts []T, err error) {
	for _, name := range described.crds {
		crd, err := d.Client.ApiextensionsV1().CustomResourceDefinitions().Get(ctx, name, metav1.GetOptions{ResourceVersion: "0"})
		if apierrors.IsNotFound(err) {
			continue // the catalog's hash changes in a moment
		}
		if err != nil {
			return nil, fmt.Errorf("read CRD %s: %w", name, err)
		}
		part, err := build(crd, described.version, o)
		if err != nil {
			d.Log.Warn("CRD left out of OpenAPI", "crd", name, "error", err)
			continue
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// immutableAt lets a client cache the document for ever if it asked with hash, and redirects one that asked with another. Upstream's
// handler must not see the parameter, as it expects a hash of the content there, which is unknown until the document is built.
func immutableAt(hash string, document http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Query().Get("hash") {
		case "":
		case hash:
			w.Header().Set("Cache-Control", "public, immutable")
			w.Header().Set("Expires", time.Now().AddDate(1, 0, 0).UTC().Format(http.TimeFormat))
		default:
			http.Redirect(w, r, r.URL.Path+"?hash="+hash, http.StatusMovedPermanently)
			return
		}
		r = r.Clone(r.Context())
		r.URL.RawQuery = ""
		document.ServeHTTP(w, r)
	})
}

// v2 returns the one document of version 2, which has all group versions and the aggregator's document.
func (d *documents) v2(ctx context.Context, all map[string]groupVersion, aggregated []byte) (http.Handler, error) {
	var sorted []groupVersion
	hash := digest(string(aggregated))
	for _, path := range slices.Sorted(maps.Keys(all)) {
		sorted, hash = append(sorted, all[path]), digest(hash, all[path].hash)
	}
	return d.get(pathV2, hash, func(paths *mux.PathRecorderMux) error {
		whole, err := d.ownV2(ctx, sorted)
		if err != nil {
			return err
		}
		var others spec.Swagger
		if err := others.UnmarshalJSON(aggregated); err != nil {
			return fmt.Errorf("the aggregator's document: %w", err)
		}
		shareEqual(whole.Definitions, others.Definitions)
		shareEqual(whole.Parameters, others.Parameters)
		if err := aggregator.MergeSpecsIgnorePathConflictRenamingDefinitionsAndParameters(whole, &others); err != nil {
			return fmt.Errorf("merge the aggregator's document: %w", err)
		}
		handler.NewOpenAPIService(whole).RegisterOpenAPIVersionedService(pathV2, paths)
		return nil
	})
}

// ownV2 builds version 2 of the built-in resources and the CRDs.
func (d *documents) ownV2(ctx context.Context, all []groupVersion) (*spec.Swagger, error) {
	var services []*restful.WebService
	var custom []*spec.Swagger
	for _, described := range all {
		if described.builtIn != nil {
			services = append(services, described.builtIn)
			continue
		}
		parts, err := buildCRDs(ctx, d, described, crdbuilder.BuildOpenAPIV2, crdbuilder.Options{V2: true, IncludeSelectableFields: true})
		if err != nil {
			return nil, err
		}
		custom = append(custom, parts...)
	}
	config := *d.V2 // a copy, as configV3 is
	builtIn, err := builder.BuildOpenAPISpecFromRoutes(restfuladapter.AdaptWebServices(services), &config)
	if err != nil {
		return nil, fmt.Errorf("built-in resources: %w", err)
	}
	for _, part := range append(custom, builtIn) {
		part.Definitions = handler.PruneDefaults(part.Definitions) // version 2 cannot express all of them
	}
	whole, err := crdbuilder.MergeSpecs(builtIn, custom...)
	if err != nil {
		return nil, fmt.Errorf("merge CRDs: %w", err)
	}
	return whole, nil
}

// shareEqual replaces each value of own with that of others, if both have the same JSON. The merger compares Go values, which differ
// once they have been JSON, and would keep both under two names.
func shareEqual[T any](own, others map[string]T) {
	for name, theirs := range others {
		ours, found := own[name]
		if !found {
			continue
		}
		a, errA := json.Marshal(ours)
		b, errB := json.Marshal(theirs)
		if errA == nil && errB == nil && bytes.Equal(a, b) {
			own[name] = theirs
		}
	}
}
