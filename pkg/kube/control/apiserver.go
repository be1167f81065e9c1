package control

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"
	_ "time/tzdata" // CronJobs name time zones, also by old names, which Debian's tzdata lacks

	"k8s.io/apimachinery/pkg/util/errors"
	apiadmission "k8s.io/apiserver/pkg/admission"
	genericapiserver "k8s.io/apiserver/pkg/server"
	aggregatorserver "k8s.io/kube-aggregator/pkg/apiserver"
	apiserver "k8s.io/kubernetes/cmd/kube-apiserver/app"
	controlplane "k8s.io/kubernetes/pkg/controlplane/apiserver"

	"github.com/cairn-os/cairn/pkg/kube/control/openapi"
	"github.com/cairn-os/cairn/pkg/kube/control/storeconn"
	"github.com/cairn-os/cairn/pkg/kube/podsecurity"
)

// runAPIServer is upstream's Run with a handler in front of everything else: a request reaches it before authentication and before
// the limits of time and number.
func (p *plane) runAPIServer(ctx context.Context) error {
	admission := p.components.apiserver.Admission.GenericAdmission
	admission.Decorators = slices.Insert(admission.Decorators, 0, apiadmission.Decorator(&p.guard))
	options, err := p.components.apiserver.Complete(ctx)
	if err != nil {
		return fmt.Errorf("complete options: %w", err)
	}
	if errs := options.Validate(); len(errs) > 0 {
		return fmt.Errorf("options: %w", errors.NewAggregate(errs))
	}
	if err := p.files.accounts.takeOver(options); err != nil {
		return err
	}
	config, err := apiserver.NewConfig(options)
	if err != nil {
		return fmt.Errorf("configure: %w", err)
	}
	spareFlash(config)
	core := &config.KubeAPIs.ControlPlane
	p.guard.Watch(core.VersionedInformers)
	if images := p.options.Images; images != nil {
		images.Watch(core.VersionedInformers)
	}
	if p.components.ownStore != "" {
		conn, err := storeconn.Open(p.components.ownStore)
		if err != nil {
			return err
		}
		defer conn.Close()
		core.Generic.RESTOptionsGetter = conn.Share(core.Generic.RESTOptionsGetter)
		config.ApiExtensions.ExtraConfig.CRDRESTOptionsGetter = conn.Share(config.ApiExtensions.ExtraConfig.CRDRESTOptionsGetter)
	}
	if chain, ok := core.Generic.AdmissionControl.(podsecurity.Chain); ok { // all of upstream's chains are
		core.Generic.AdmissionControl = podsecurity.Quiet(chain, core.VersionedInformers.Core().V1().Namespaces().Lister())
	}
	server, err := p.createServer(ctx, config)
	if err != nil {
		return err
	}
	if extension := p.options.Extension; extension != nil {
		if err := extension.Install(server.GenericAPIServer, core.VersionedInformers, config.KubeAPIs.Extra.KubeletClientConfig); err != nil {
			return fmt.Errorf("extend: %w", err)
		}
	}
	prepared, err := server.PrepareRun()
	if err != nil {
		return fmt.Errorf("prepare: %w", err)
	}
	dropDefinitions(core.Generic)
	return prepared.Run(ctx)
}

// createServer is upstream's CreateServerChain, with the front, with OpenAPI on demand, and with hooks that delay only the first start.
func (p *plane) createServer(ctx context.Context, config *apiserver.Config) (*aggregatorserver.APIAggregator, error) {
	var outermost atomic.Pointer[genericapiserver.GenericAPIServer]
	withOpenAPI, err := onDemandOpenAPI(ctx, config, &outermost, p.log)
	if err != nil {
		return nil, fmt.Errorf("configure OpenAPI: %w", err)
	}
	// The aggregator's chain is the outermost. It passes other requests on to the apiserver and its extensions.
	aggregator := config.Aggregator.GenericConfig
	chain := aggregator.BuildHandlerChainFunc
	aggregator.BuildHandlerChainFunc = func(api http.Handler, c *genericapiserver.Config) http.Handler {
		api = p.relay.Wrap(withOpenAPI(api), c.Authorization.Authorizer)
		if p.hub != nil {
			api = p.hub.Wrap(api, c.Authorization.Authorizer)
		}
		return p.front.wrap(chain(api, c))
	}
	completed, err := config.Complete()
	if err != nil {
		return nil, fmt.Errorf("complete configuration: %w", err)
	}
	server, err := apiserver.CreateServerChain(completed)
	if err != nil {
		return nil, fmt.Errorf("create: %w", err)
	}
	outermost.Store(server.GenericAPIServer)
	for _, delegate := range delegates(server.GenericAPIServer) {
		openapi.InstallEmpty(delegate.Handler.NonGoRestfulMux)
	}
	return server, p.relaxHooks(server.GenericAPIServer)
}

// spareFlash slows down two leases that upstream renews every 10 s. They were two of the five things that an idle server writes.
func spareFlash(config *apiserver.Config) {
	controlplane.IdentityLeaseRenewIntervalPeriod = apiserverRenewal
	if extra := &config.KubeAPIs.ControlPlane.Extra; extra.PeerProxy == nil { // which is the only reader
		extra.PeerEndpointReconcileInterval = time.Hour
	}
}
