// Package lockout keeps the webhooks, admission policies and quotas in a cluster from locking that cluster out.
//
// After a boot no webhook answers, because its pod does not run yet. The pod needs the controllers, the scheduler and a kubelet, and
// these need writes that the webhook may have to check. The package breaks that circle in two ways (see rules.go):
//
//   - The control plane's own records are exempt. No webhook, policy or quota sees them.
//   - What brings nodes and pods back is essential. Webhooks, policies and quotas see it and may deny it, but a webhook that does
//     not answer is passed over.
//
// All other requests are admitted as upstream does. Authorization, NodeRestriction and PodSecurity always apply.
package lockout

import (
	"context"
	"sync"
	"time"

	"k8s.io/apiserver/pkg/admission"
	mutatingpolicy "k8s.io/apiserver/pkg/admission/plugin/policy/mutating"
	validatingpolicy "k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/admission/plugin/resourcequota"
	mutatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/mutating"
	validatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/validating"
	"k8s.io/apiserver/pkg/util/webhook"
	"k8s.io/client-go/informers"
	admissionlisters "k8s.io/client-go/listers/admissionregistration/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	discoverylisters "k8s.io/client-go/listers/discovery/v1"
)

// Guard is an admission.Decorator. It must be the first one, because it needs the plug-ins themselves. Call Watch before the API
// server runs.
type Guard struct {
	validating admissionlisters.ValidatingWebhookConfigurationLister
	mutating   admissionlisters.MutatingWebhookConfigurationLister
	services   corelisters.ServiceLister
	endpoints  discoverylisters.EndpointSliceLister

	mu       sync.Mutex
	refusals map[Refuser]refusal // the last one of each
}

// refusal is a request that was not admitted.
type refusal struct {
	request string // such as "update nodes/status"
	at      time.Time
}

// Watch makes g use the API server's informers, which has all of these anyway.
func (g *Guard) Watch(shared informers.SharedInformerFactory) {
	g.validating = shared.Admissionregistration().V1().ValidatingWebhookConfigurations().Lister()
	g.mutating = shared.Admissionregistration().V1().MutatingWebhookConfigurations().Lister()
	g.services = shared.Core().V1().Services().Lister()
	g.endpoints = shared.Discovery().V1().EndpointSlices().Lister()
}

// Decorate wraps the plug-ins whose rules are objects in the cluster.
func (g *Guard) Decorate(plugin admission.Interface, name string) admission.Interface {
	switch name {
	case validatingwebhook.PluginName, mutatingwebhook.PluginName:
		if caller, ok := plugin.(webhookCaller); ok {
			caller.SetAuthenticationInfoResolverWrapper(g.passOverSilent)
		}
	case validatingpolicy.PluginName, mutatingpolicy.PluginName, resourcequota.PluginName:
	default:
		return plugin
	}
	return guarded{plugin, g}
}

// webhookCaller is a plug-in that calls webhooks. A wrapper adds to those that it has.
type webhookCaller interface {
	SetAuthenticationInfoResolverWrapper(webhook.AuthenticationInfoResolverWrapper)
}

// guarded is a plug-in behind a Guard.
type guarded struct {
	admission.Interface
	guard *Guard
}

func (p guarded) Admit(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces) error {
	if plugin, ok := p.Interface.(admission.MutationInterface); ok {
		return p.guard.ask(ctx, a, o, plugin.Admit)
	}
	return nil
}

func (p guarded) Validate(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces) error {
	if plugin, ok := p.Interface.(admission.ValidationInterface); ok {
		return p.guard.ask(ctx, a, o, plugin.Validate)
	}
	return nil
}

type requestKey struct{}

// ask passes a request to a plug-in unless it is exempt, and notes who refuses it.
func (g *Guard) ask(ctx context.Context, a admission.Attributes, o admission.ObjectInterfaces,
	plugin func(context.Context, admission.Attributes, admission.ObjectInterfaces) error,
) error {
	if exempt(a) {
		return nil
	}
	err := plugin(context.WithValue(ctx, requestKey{}, a), a, o)
	if err != nil && ctx.Err() == nil {
		g.note(a, err)
	}
	return err
}
