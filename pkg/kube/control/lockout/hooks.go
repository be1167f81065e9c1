package lockout

import (
	"slices"

	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules"
)

// hook is what validating and mutating webhooks have in common.
type hook struct {
	kind, configuration string // of the object that has it
	name                string
	failurePolicy       *registrationv1.FailurePolicyType
	service             *registrationv1.ServiceReference // nil: it has a URL
	rules               []registrationv1.RuleWithOperations
}

func (h hook) failsOpen() bool {
	return h.failurePolicy != nil && *h.failurePolicy == registrationv1.Ignore
}

// covers reports whether a rule of the webhook names a request. Its selectors may leave the request out all the same.
func (h hook) covers(a admission.Attributes) bool {
	return slices.ContainsFunc(h.rules, func(r registrationv1.RuleWithOperations) bool { return (&rules.Matcher{Rule: r, Attr: a}).Matches() })
}

// hooks returns the webhooks that have rules. A lister of everything does not fail.
func (g *Guard) hooks() (all []hook) {
	validating, _ := g.validating.List(labels.Everything())
	for _, c := range validating {
		for _, w := range c.Webhooks {
			if len(w.Rules) > 0 {
				all = append(all, hook{"ValidatingWebhookConfiguration", c.Name, w.Name, w.FailurePolicy, w.ClientConfig.Service, w.Rules})
			}
		}
	}
	mutating, _ := g.mutating.List(labels.Everything())
	for _, c := range mutating {
		for _, w := range c.Webhooks {
			if len(w.Rules) > 0 {
				all = append(all, hook{"MutatingWebhookConfiguration", c.Name, w.Name, w.FailurePolicy, w.ClientConfig.Service, w.Rules})
			}
		}
	}
	return all
}

// hasEndpoint reports whether something may answer at a Service.
func (g *Guard) hasEndpoint(ref *registrationv1.ServiceReference) bool {
	service, err := g.services.Services(ref.Namespace).Get(ref.Name)
	if err != nil {
		return false
	}
	if service.Spec.Type == corev1.ServiceTypeExternalName {
		return true
	}
	all, _ := g.endpoints.EndpointSlices(ref.Namespace).List(labels.SelectorFromSet(labels.Set{discoveryv1.LabelServiceName: ref.Name}))
	ready := func(e discoveryv1.Endpoint) bool { return e.Conditions.Ready == nil || *e.Conditions.Ready }
	return slices.ContainsFunc(all, func(s *discoveryv1.EndpointSlice) bool { return slices.ContainsFunc(s.Endpoints, ready) })
}
