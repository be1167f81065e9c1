package hub

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/metrics"
	"github.com/cairn-os/cairn/pkg/problem"
)

const maxBody = 64 << 10

var (
	errNoUser   = refuse(http.StatusUnauthorized, "the request has no user")
	errNotReady = refuse(http.StatusServiceUnavailable, "the hub is not running on this server yet: `cairnctl status` says why, if that lasts")
)

// Wrap serves the API of fleet.HubGroup, and passes all other requests on to next. It must be inside the API server's filters, which
// authenticate, audit and authorize a request.
func (h *Hub) Wrap(next http.Handler, rights authorizer.UnconditionalAuthorizer) http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, answer func(caller, *http.Request) (any, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			value, err := h.answer(r, rights, answer)
			if own, ok := value.(http.Handler); ok && err == nil { // it is no JSON
				own.ServeHTTP(w, r)
				return
			}
			respond(w, value, err)
		})
	}
	handle("GET "+fleet.SummariesPath, func(c caller, r *http.Request) (any, error) { return h.summaries(c, r) })
	handle("GET "+fleet.ApplicantsPath, func(caller, *http.Request) (any, error) { return fleet.ApplicantList{Applicants: h.Applicants()}, nil })
	handle("GET "+fleet.PagePath, h.servePage)
	handle("GET "+metrics.Path, h.serveMetrics)
	mux.Handle(reachPattern(fleet.Proxy)+"/{path...}", h.reach(rights, fleet.Proxy, serveProxy))
	handle("POST "+fleet.ApprovalsPath, h.serveApproval)
	handle("GET "+fleet.TokensPath, func(c caller, _ *http.Request) (any, error) { return h.listTokens(c), nil })
	handle("POST "+fleet.TokensPath, h.serveToken)
	handle("DELETE "+fleet.TokensPath+"/{id}", func(c caller, r *http.Request) (any, error) {
		return metav1.Status{TypeMeta: statusType, Status: metav1.StatusSuccess}, h.revokeToken(c.ctx, c, r.PathValue("id"))
	})
	mux.Handle("POST "+reachPattern(fleet.Exec), h.reach(rights, fleet.Exec, serveCommand))
	mux.Handle("GET "+reachPattern(fleet.Exec), h.reach(rights, fleet.Exec, serveNodes))
	handle("/", func(caller, *http.Request) (any, error) {
		return nil, refuse(http.StatusNotFound, "%s serves only the requests of cairnctl fleet", fleet.HubGroup)
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/apis/"+fleet.HubGroup+"/") {
			mux.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (h *Hub) answer(r *http.Request, rights authorizer.UnconditionalAuthorizer, answer func(caller, *http.Request) (any, error)) (any, error) {
	who, ok := request.UserFrom(r.Context())
	switch {
	case !ok:
		return nil, errNoUser
	case !h.Ready():
		return nil, errNotReady
	case r.URL.Query().Has("dryRun"):
		return nil, refuse(http.StatusBadRequest, "the hub has no dry run")
	}
	ctx, cancel := context.WithTimeout(r.Context(), requestLimit)
	defer cancel()
	return answer(caller{ctx, who, rights}, r)
}

// caller is who asks, for the time of one request.
type caller struct {
	ctx    context.Context
	who    user.Info
	rights authorizer.UnconditionalAuthorizer
}

// may reports whether the caller has a verb on an object, or on all of a namespace, or on all. An error of the authorizer grants nothing.
func (c caller) may(verb, resource string, at objectID) bool {
	decision, _, _ := c.rights.Authorize(c.ctx, authorizer.AttributesRecord{
		User: c.who, Verb: verb, ResourceRequest: true, APIGroup: Resource.Group, APIVersion: Resource.Version, Resource: resource,
		Namespace: at.namespace, Name: at.name,
	})
	return decision == authorizer.DecisionAllow
}

func (c caller) check(verb string, at objectID) error {
	if c.may(verb, fleet.Resource, at) {
		return nil
	}
	return refuse(http.StatusForbidden, "user %q may not %s Sites in the namespace %s", c.who.GetName(), verb, at.namespace)
}

// lister returns a function that reports whether the caller may list a resource in a namespace. It asks once for each.
func (c caller) lister(resource string) func(namespace string) bool {
	everywhere, known := c.may("list", resource, objectID{}), map[string]bool{}
	return func(namespace string) bool {
		if _, ok := known[namespace]; !ok {
			known[namespace] = everywhere || c.may("list", resource, objectID{namespace: namespace})
		}
		return known[namespace]
	}
}

// visibleSites returns the Sites that the caller may list, and that have the labels and the name. An empty name matches all.
func (h *Hub) visibleSites(c caller, selector labels.Selector, name string) []fleet.Site {
	visible := c.lister(fleet.Resource)
	return slices.DeleteFunc(h.Sites(), func(s fleet.Site) bool {
		return name != "" && s.Metadata.Name != name || !visible(s.Metadata.Namespace) || !selector.Matches(labels.Set(s.Metadata.Labels))
	})
}

func (h *Hub) summaries(c caller, r *http.Request) (fleet.SummaryList, error) {
	selector, err := labels.Parse(r.URL.Query().Get("labelSelector"))
	if err != nil {
		return fleet.SummaryList{}, refuse(http.StatusBadRequest, "the label selector: %v", err)
	}
	all := h.visibleSites(c, selector, r.URL.Query().Get("name"))
	for i := range all {
		st := &all[i].Status
		st.Report, st.Admission, st.Turns = summary(st.Report), fleet.Admission{}, summaryOfTurns(st.Turns)
		if st.Agents != nil {
			st.Agents = new(summary(*st.Agents))
		}
	}
	return fleet.SummaryList{Sites: all, Rollouts: h.visibleRollouts(c)}, nil
}

// summary returns r without machines, and with each code once.
func summary(r fleet.Report) fleet.Report {
	var codes []fleet.Problem
	for _, p := range r.Problems {
		if !slices.ContainsFunc(codes, func(have fleet.Problem) bool { return have.Code == p.Code }) {
			codes = append(codes, fleet.Problem{Problem: problem.Problem{Code: p.Code, Severity: p.Severity}})
		}
	}
	r.Machines, r.Problems, r.Answers = nil, codes, fleet.Answers{}
	return r
}

func summaryOfTurns(turns []fleet.Turn) (brief []fleet.Turn) {
	for _, t := range turns {
		brief = append(brief, fleet.Turn{Rollout: t.Rollout, Target: t.Target, State: t.State})
	}
	return brief
}

// serveMetrics has the sites of the summaries, so a region's Prometheus sees only that region.
func (h *Hub) serveMetrics(c caller, r *http.Request) (any, error) {
	list, err := h.summaries(c, r)
	return metrics.Fleet{Sites: list.Sites, Rollouts: list.Rollouts, Waiting: len(h.Applicants())}, err
}

func (h *Hub) serveApproval(c caller, r *http.Request) (any, error) {
	var a fleet.Approval
	if err := decode(r, &a); err != nil {
		return nil, err
	}
	s, err := h.approve(c.ctx, c, a)
	if err == nil { // the audit log has no bodies
		audit.AddAuditAnnotations(r.Context(), fleet.HubGroup+"/site", s.Metadata.Namespace+"/"+s.Metadata.Name, fleet.HubGroup+"/key", string(s.Spec.Key))
	}
	return s, err
}

func (h *Hub) serveToken(c caller, r *http.Request) (any, error) {
	var want fleet.TokenRequest
	if err := decode(r, &want); err != nil {
		return nil, err
	}
	t, err := h.createToken(c.ctx, c, want)
	if err == nil {
		audit.AddAuditAnnotation(r.Context(), fleet.HubGroup+"/token", t.ID)
	}
	if err == nil && t.Name != "" {
		audit.AddAuditAnnotation(r.Context(), fleet.HubGroup+"/site", t.Namespace+"/"+t.Name)
	}
	return t, err
}

// decode refuses unknown fields: with a misspelt one, a token could be valid for ever.
func decode(r *http.Request, into any) error {
	d := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxBody))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return refuse(http.StatusBadRequest, "the request: %v", err)
	}
	return nil
}

var statusType = metav1.TypeMeta{Kind: "Status", APIVersion: "v1"}

// respond writes value, or err as Kubernetes would.
func respond(w http.ResponseWriter, value any, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		status := metav1.Status{TypeMeta: statusType, Status: metav1.StatusFailure, Code: http.StatusInternalServerError, Message: err.Error()}
		var own *refusal
		var theirs *apierrors.StatusError
		if errors.As(err, &own) {
			status.Code = int32(own.status)
		} else if errors.As(err, &theirs) {
			status.Code, status.Reason = theirs.ErrStatus.Code, theirs.ErrStatus.Reason
		}
		w.WriteHeader(int(status.Code))
		value = status
	}
	_ = json.NewEncoder(w).Encode(value) // the client may have left
}
