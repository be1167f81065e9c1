package control

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"

	"github.com/emicklei/go-restful/v3"
	"k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	extensions "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/scheme"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/cel/openapi/resolver"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/restmapper"
	"k8s.io/component-base/featuregate"
	"k8s.io/component-base/version"
	"k8s.io/kube-openapi/pkg/validation/spec"
	apiserver "k8s.io/kubernetes/cmd/kube-apiserver/app"
	"k8s.io/kubernetes/pkg/controller/validatingadmissionpolicystatus"
	generated "k8s.io/kubernetes/pkg/generated/openapi"

	"github.com/cairn-os/cairn/pkg/kube/control/openapi"
)

// Upstream keeps several copies of the API's schema in memory. This file builds them only when they are needed.

// onDemandOpenAPI replaces upstream's documents of built-in resources and CRDs with those of package openapi. The caller must store the
// aggregator in server before it runs.
func onDemandOpenAPI(ctx context.Context, config *apiserver.Config, server *atomic.Pointer[genericapiserver.GenericAPIServer], log *slog.Logger) (func(http.Handler) http.Handler, error) {
	core := config.KubeAPIs.ControlPlane.Generic
	core.SkipOpenAPIInstallation, config.ApiExtensions.GenericConfig.SkipOpenAPIInstallation = true, true
	client, err := clientset.NewForConfig(core.LoopbackClientConfig)
	if err != nil {
		return nil, err
	}
	o := openapi.Options{V2: core.OpenAPIConfig, V3: core.OpenAPIV3Config, Build: typesVersion(core), Client: client, Log: log}
	o.Routes = func() (all []*restful.Container) {
		for _, s := range delegates(server.Load()) {
			all = append(all, s.Handler.GoRestfulContainer)
		}
		return all
	}
	return func(aggregator http.Handler) http.Handler { return openapi.Handler(ctx, o, aggregator) }, nil
}

// delegates returns the servers behind the aggregator: that of the built-in resources, and that of CRDs.
func delegates(aggregator *genericapiserver.GenericAPIServer) (all []*genericapiserver.GenericAPIServer) {
	for next := aggregator.NextDelegate(); next != nil; next = next.NextDelegate() {
		if s, ok := next.(*genericapiserver.GenericAPIServer); ok {
			all = append(all, s)
		}
	}
	return all
}

// typesVersion returns what the built-in types depend on: the version of Kubernetes and its feature gates.
func typesVersion(c *genericapiserver.Config) string {
	on := map[featuregate.Feature]bool{}
	for name := range feature.DefaultMutableFeatureGate.GetAll() {
		on[name] = feature.DefaultFeatureGate.Enabled(name)
	}
	return fmt.Sprint(version.Get().GitVersion, c.EffectiveVersion.EmulationVersion(), on) // fmt sorts a map
}

// dropDefinitions frees the schemas of all types, which the API server needs only while it is created. Upstream's builders leave a
// function in the settings that refers to them.
func dropDefinitions(c *genericapiserver.Config) {
	c.OpenAPIConfig.GetOperationIDAndTagsFromRoute = nil
	c.OpenAPIV3Config.GetOperationIDAndTagsFromRoute, c.OpenAPIV3Config.Definitions = nil, nil
}

// checksPolicies reports whether checkPolicies runs. An owner who chooses the controllers gets them as they are.
func (o Options) checksPolicies() bool { return !o.Arguments.names(managerName, "controllers") }

// checkPolicies runs upstream's controller that checks the types in new ValidatingAdmissionPolicies, until ctx ends. In the
// controller-manager it would keep the schema between two checks.
func checkPolicies(ctx context.Context, client kubernetes.Interface) error {
	factory := informers.NewSharedInformerFactory(client, 0)
	defer factory.Shutdown()
	c, err := validatingadmissionpolicystatus.NewController(factory.Admissionregistration().V1().ValidatingAdmissionPolicies(),
		client.AdmissionregistrationV1().ValidatingAdmissionPolicies(), &validating.TypeChecker{
			SchemaResolver: schemas{client}, RestMapper: restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(client.Discovery())),
		})
	if err != nil {
		return err
	}
	factory.Start(ctx.Done())
	c.Run(ctx, 1)
	return nil
}

// schemas looks up the schema of a kind, and keeps nothing.
type schemas struct{ client kubernetes.Interface }

func (s schemas) ResolveSchema(kind schema.GroupVersionKind) (*spec.Schema, error) {
	return resolver.NewDefinitionsSchemaResolver(generated.GetOpenAPIDefinitions, scheme.Scheme, extensions.Scheme).
		Combine(&resolver.ClientDiscoveryResolver{Discovery: s.client.Discovery()}).ResolveSchema(kind)
}
