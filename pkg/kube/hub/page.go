package hub

import (
	"net/http"
	"time"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/page"
)

// servePage has the sites of the summaries, but whole: a list of Sites would give the caller no less.
func (h *Hub) servePage(c caller, r *http.Request) (any, error) {
	q := page.ParseQuery(r.URL.Query())
	selector, err := labels.Parse(q.Selector)
	p := page.Page{User: c.who.GetName(), Now: time.Now(), SelectorError: err}
	h.mu.Lock()
	p.Starting = p.Now.Sub(h.began) < h.times.settle
	h.mu.Unlock()
	if err != nil {
		return p, nil
	}
	p.Sites = h.visibleSites(c, selector, q.Site)
	p.Rollouts = h.visibleRollouts(c)
	if selector.Empty() && c.mayListApplicants() { // they have no labels
		p.Waiting = h.Applicants()
	}
	return p, nil
}

// mayListApplicants asks what the API server asks for fleet.ApplicantsPath. An error of the authorizer grants nothing.
func (c caller) mayListApplicants() bool {
	decision, _, _ := c.rights.Authorize(c.ctx, authorizer.AttributesRecord{
		User: c.who, Verb: "list", ResourceRequest: true, APIGroup: fleet.HubGroup, APIVersion: Resource.Version, Resource: "applicants",
	})
	return decision == authorizer.DecisionAllow
}
