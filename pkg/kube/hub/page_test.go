package hub

import (
	"net/http"
	"net/http/httptest"
	"strings"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// checkPage is a step of testRegions: the team has the site older and not the site theirs, and the shop new waits.
func (h *testHub) checkPage() {
	team := &user.DefaultInfo{Name: "team", Groups: []string{user.AllAuthenticated}}
	root := &user.DefaultInfo{Name: admin, Groups: []string{user.SystemPrivilegedGroup}}
	eventually(h.t, "the API server lets the team ask for the page", func() bool {
		decision, _, _ := h.Authorize(h.t.Context(), authorizer.AttributesRecord{User: team, Verb: "list", APIGroup: fleet.HubGroup, Resource: "page"})
		return decision == authorizer.DecisionAllow
	})
	for _, tt := range []struct {
		who         user.Info
		query, text string
		status      int
		shown       bool
	}{
		{team, "", "site=older", http.StatusOK, true},
		{team, "", "site=theirs", http.StatusOK, false},
		{team, "", codeOf("new"), http.StatusOK, false},
		{team, "?site=theirs&namespace=south", "No such site", http.StatusNotFound, true},
		{root, "?q=theirs", "site=theirs", http.StatusOK, true},
		{root, "", codeOf("new"), http.StatusOK, true},
		{root, "?labels=no%3Dsuch", "site=theirs", http.StatusOK, false},
		{root, "?labels=%3D%3D", "no label selector", http.StatusBadRequest, true},
	} {
		w := httptest.NewRecorder()
		h.Wrap(nil, h).ServeHTTP(w, httptest.NewRequestWithContext(request.WithUser(h.t.Context(), tt.who), "GET", fleet.PagePath+tt.query, nil))
		if shown := strings.Contains(w.Body.String(), tt.text); w.Code != tt.status || shown != tt.shown {
			h.t.Errorf("the page%s of %s = %d, and has %q: %t; want %d, %t", tt.query, tt.who.GetName(), w.Code, tt.text, shown, tt.status, tt.shown)
		}
	}
}
