package lockout

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"k8s.io/apiserver/pkg/admission"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// reportInterval is how often the problems are brought up to date.
	reportInterval = 5 * time.Second
	// remembered is how long a refusal counts as a problem. Kubelets and controllers repeat their requests.
	remembered = time.Minute
)

// note remembers a refusal by a webhook that does not answer, or of an essential request. To deny other requests is a policy's job.
func (g *Guard) note(a admission.Attributes, err error) {
	by, found := RefuserOf(err)
	cairns := by.Kind == ValidatingPolicy && strings.HasPrefix(by.Name, "cairn-") // these deny some requests of kubelets on purpose
	if !found || cairns || !by.Silent && !essential(a) {
		return
	}
	if by.Kind == Quota {
		by.Name = path.Join(a.GetNamespace(), by.Name)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.refusals == nil {
		g.refusals = map[Refuser]refusal{}
	}
	g.refusals[by] = refusal{strings.ToLower(string(a.GetOperation())) + " " + path.Join(resourceOf(a), a.GetSubresource()), time.Now()}
}

// recent forgets old refusals, and returns the others.
func (g *Guard) recent() map[Refuser]refusal {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.refusals, func(_ Refuser, r refusal) bool { return time.Since(r.at) > remembered })
	return maps.Clone(g.refusals)
}

// Report keeps on the board who refuses what, until ctx ends.
func (g *Guard) Report(ctx context.Context, board *problem.Board) {
	for {
		board.Set("admission", g.problems()...)
		if retry.Pause(ctx, reportInterval) != nil {
			return
		}
	}
}

func (g *Guard) problems() (all problem.List) {
	const denies = "it denies the request to %s, which nodes or pods need in order to run"
	refusals := g.recent()
	for _, h := range g.hooks() {
		object, remove := h.kind+" "+h.configuration, "`kubectl delete "+strings.ToLower(h.kind)+" "+h.configuration+"`"
		if r, denied := refusals[Refuser{Kind: Webhook, Name: h.name}]; denied {
			all = append(all, problem.AdmissionDenied.New(object, "webhook %s: "+denies, h.name, r.request).
				WithRemedy("Make it admit the request, or remove it with %s.", remove))
		}
		if h.failsOpen() {
			continue
		}
		if h.service != nil && !g.hasEndpoint(h.service) {
			all = append(all, problem.WebhookUnavailable.
				New(object, "the Service %s/%s has no ready pod, so the requests that it is to check are refused", h.service.Namespace, h.service.Name).
				WithRemedy("Get that pod running, or remove the webhook with %s.", remove))
		} else if r, failed := refusals[Refuser{Kind: Webhook, Name: h.name, Silent: true}]; failed {
			all = append(all, problem.WebhookUnavailable.New(object, "webhook %s does not answer, so a request to %s was refused", h.name, r.request).
				WithRemedy("Check its address and its certificate, or remove it with %s.", remove))
		}
	}
	for by, r := range refusals {
		if by.Kind == Webhook {
			continue
		}
		target := by.Name
		if namespace, name, ok := strings.Cut(by.Name, "/"); ok {
			target = name + " -n " + namespace
		}
		all = append(all, problem.AdmissionDenied.New(by.String(), denies, r.request).
			WithRemedy("Make it admit the request, or remove it with `kubectl delete %s %s`.", strings.ToLower(string(by.Kind)), target))
	}
	// Denials come first: a policy may also deny the removal of a webhook.
	slices.SortStableFunc(all, func(a, b problem.Problem) int {
		return cmp.Or(cmp.Compare(a.Code, b.Code), cmp.Compare(a.Object, b.Object))
	})
	// The webhooks of one configuration usually share their pods.
	return slices.CompactFunc(all, func(a, b problem.Problem) bool { return a.Object == b.Object && a.Code == b.Code })
}
