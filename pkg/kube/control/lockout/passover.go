package lockout

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/util/webhook"
	"k8s.io/client-go/rest"
)

// patience is how long a webhook may take to answer about an essential request. A kubelet gives up after 10 s, and mutating
// webhooks are called one after the other.
const patience = 3 * time.Second

// passOverSilent gives the client of each webhook a passOver. Upstream's plug-ins return only the first error of all webhooks, so to
// ignore that error would also ignore what the other webhooks say.
func (g *Guard) passOverSilent(next webhook.AuthenticationInfoResolver) webhook.AuthenticationInfoResolver {
	wrap := func(config *rest.Config, err error, service types.NamespacedName) (*rest.Config, error) {
		if err != nil {
			return nil, err
		}
		config = rest.CopyConfig(config)
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { return passOver{next, g, service} })
		return config, nil
	}
	return &webhook.AuthenticationInfoResolverDelegator{
		ClientConfigForFunc: func(hostPort string) (*rest.Config, error) {
			config, err := next.ClientConfigFor(hostPort)
			return wrap(config, err, types.NamespacedName{})
		},
		ClientConfigForServiceFunc: func(name, namespace string, port int) (*rest.Config, error) {
			config, err := next.ClientConfigForService(name, namespace, port)
			return wrap(config, err, types.NamespacedName{Namespace: namespace, Name: name})
		},
	}
}

// passOver admits a request in the place of a webhook that does not answer, if the request is essential, or creates a pod of
// this very webhook or of a webhook for pods that has none.
type passOver struct {
	next    http.RoundTripper
	guard   *Guard
	service types.NamespacedName // of the webhook; zero if it has a URL
}

func (p passOver) RoundTrip(r *http.Request) (*http.Response, error) {
	a, ok := r.Context().Value(requestKey{}).(admission.Attributes)
	if !ok || !p.applies(a) {
		return p.next.RoundTrip(r)
	}
	review, err := io.ReadAll(r.Body)
	r.Body.Close()
	if err != nil {
		return nil, err
	}
	response, err := p.call(r, review)
	if err != nil {
		return admit(r, review)
	}
	return response, nil
}

func (p passOver) applies(a admission.Attributes) bool {
	if !createsPod(a) {
		return essential(a)
	}
	selects := func(namespace, name string) bool {
		service, err := p.guard.services.Services(namespace).Get(name)
		return err == nil && serves(a, service)
	}
	// Two webhooks for pods may each wait for the other. Whoever may edit the pods of one decides about pods anyway.
	blocksPods := func(h hook) bool {
		return h.service != nil && !h.failsOpen() && h.covers(a) && selects(h.service.Namespace, h.service.Name) && !p.guard.hasEndpoint(h.service)
	}
	return selects(p.service.Namespace, p.service.Name) || slices.ContainsFunc(p.guard.hooks(), blocksPods)
}

// call returns the webhook's whole answer, or an error if that does not come in time.
func (p passOver) call(r *http.Request, review []byte) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	r = r.Clone(ctx)
	r.Body = io.NopCloser(bytes.NewReader(review))
	response, err := p.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusBadRequest {
		return nil, fmt.Errorf("the webhook answers %s", response.Status)
	}
	body, err := io.ReadAll(response.Body)
	answer := *response
	answer.Body = io.NopCloser(bytes.NewReader(body))
	return &answer, err
}

// admit returns the answer of a webhook that allows what a review asks for. Both versions of AdmissionReview have these fields.
func admit(r *http.Request, question []byte) (*http.Response, error) {
	var review admissionv1.AdmissionReview
	if err := json.Unmarshal(question, &review); err != nil {
		return nil, err
	}
	review.Request, review.Response = nil, &admissionv1.AdmissionResponse{
		UID: review.Request.UID, Allowed: true, AuditAnnotations: map[string]string{"passed-over": "the webhook did not answer"},
	}
	body, err := json.Marshal(review)
	if err != nil {
		return nil, err
	}
	return &http.Response{
		StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(bytes.NewReader(body)), Request: r,
	}, nil
}

// WrappedRoundTripper lets client-go close idle connections.
func (p passOver) WrappedRoundTripper() http.RoundTripper { return p.next }
