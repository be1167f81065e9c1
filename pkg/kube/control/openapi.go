package control

import (
	"context"
	"crypto/rand"

	extensions "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/scheme"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/cel/openapi/resolver"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/restmapper"
	"k8s.io/kube-openapi/pkg/builder"
	"k8s.io/kube-openapi/pkg/cached"
	"k8s.io/kube-openapi/pkg/common"
	"k8s.io/kube-openapi/pkg/common/restfuladapter"
	"k8s.io/kube-openapi/pkg/handler"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"k8s.io/kubernetes/pkg/controller/validatingadmissionpolicystatus"
	"k8s.io/kubernetes/pkg/generated/openapi"
)

// Upstream keeps several copies of the API's schema in memory. This file builds two of them only when they are needed.

// serveOpenAPIV2 is upstream's routes.OpenAPI.InstallV2, but builds the document at the first request. Current clients ask for version 3.
func serveOpenAPIV2(server *genericapiserver.GenericAPIServer, config *common.Config) {
	document := cached.Once(cached.Func(func() (*spec.Swagger, string, error) {
		routes := restfuladapter.AdaptWebServices(server.Handler.GoRestfulContainer.RegisteredWebServices())
		s, err := builder.BuildOpenAPISpecFromRoutes(routes, config)
		if err != nil {
			return nil, "", err
		}
		s.Definitions = handler.PruneDefaults(s.Definitions)
		return s, rand.Text(), nil
	}))
	handler.NewOpenAPIServiceLazy(document).RegisterOpenAPIVersionedService("/openapi/v2", server.Handler.NonGoRestfulMux)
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
	return resolver.NewDefinitionsSchemaResolver(openapi.GetOpenAPIDefinitions, scheme.Scheme, extensions.Scheme).
		Combine(&resolver.ClientDiscoveryResolver{Discovery: s.client.Discovery()}).ResolveSchema(kind)
}
