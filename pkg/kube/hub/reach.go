package hub

import (
	"net/http"

	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// visit is the access of one user to one site, for the time of a request.
type visit struct {
	remote.Caller
	hub  *Hub
	site *site // not its name, which may pass to a Site of another namespace
}

// reachPattern returns the pattern of a Site's subresource, for reach.
func reachPattern(subresource string) string {
	return fleet.ReachPath("{namespace}", "{name}", subresource)
}

// reach returns the handler for a reachPattern. It calls serve if the user has a level on that subresource of the Site.
func (h *Hub) reach(rights authorizer.UnconditionalAuthorizer, subresource string, serve func(http.ResponseWriter, *http.Request, visit)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v, err := h.visit(r, rights, subresource)
		if err != nil {
			respond(w, nil, err)
			return
		}
		audit.AddAuditAnnotation(r.Context(), fleet.HubGroup+"/level", string(v.Level))
		serve(w, r, v)
	})
}

func (h *Hub) visit(r *http.Request, rights authorizer.UnconditionalAuthorizer, subresource string) (visit, error) {
	who, ok := request.UserFrom(r.Context())
	if !ok {
		return visit{}, errNoUser
	}
	id := objectID{r.PathValue("namespace"), r.PathValue("name")}
	level := remote.Highest(func(level remote.Level) bool {
		decision, _, _ := rights.Authorize(r.Context(), authorizer.AttributesRecord{ // an error grants nothing
			User: who, Verb: string(level), ResourceRequest: true, APIGroup: fleet.HubGroup, APIVersion: Resource.Version,
			Resource: fleet.Resource, Subresource: subresource, Namespace: id.namespace, Name: id.name,
		})
		return decision == authorizer.DecisionAllow
	})
	if level == "" {
		return visit{}, refuse(http.StatusForbidden, "user %q has none of the verbs view, operate and admin on the site %s", who.GetName(), id.name)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch s := h.sites[id]; {
	case !h.ready:
		return visit{}, errNotReady
	case s == nil || s.refused:
		return visit{}, refuse(http.StatusNotFound, "the hub has no site %q in the namespace %q", id.name, id.namespace)
	default:
		return visit{Caller: remote.Caller{User: who.GetName(), Level: level}, hub: h, site: s}, nil
	}
}

// roundTrip is Hub.RoundTrip for the user, whom it names in the headers of r. Those must not have the user's credentials.
func (v visit) roundTrip(node string, r *http.Request) (*http.Response, error) {
	v.Name(r.Header)
	v.hub.mu.Lock()
	client := v.site.clientOf(node)
	v.hub.mu.Unlock()
	return send(client, r)
}
