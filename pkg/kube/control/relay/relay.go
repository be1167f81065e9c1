// Package relay is the API server's part of "cairnctl --node". It finds the caller's level by RBAC, and passes the command on to
// the machine's link. Package remote describes the protocol.
package relay

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// stopGrace is how long commands may take to end when the server stops. "restart control" needs it to tell its result.
	stopGrace = 2 * time.Second

	// The annotations of a command in the audit log.
	levelAnnotation = remote.Group + "/level"
	exitAnnotation  = remote.Group + "/exit-code"
)

// Roles returns a ClusterRole for each level. Kubernetes checks the verb create, as for every POST, and Relay the level's verb.
func Roles() (all []rbacv1.ClusterRole) {
	for _, level := range remote.Levels {
		all = append(all, rbacv1.ClusterRole{
			ObjectMeta: metav1.ObjectMeta{Name: level.Role()},
			Rules: []rbacv1.PolicyRule{
				{APIGroups: []string{remote.Group}, Resources: []string{remote.Resource}, Verbs: []string{"list"}},
				{APIGroups: []string{remote.Group}, Resources: []string{remote.Resource + "/" + remote.Subresource}, Verbs: []string{"create", string(level)}},
			},
		})
	}
	return all
}

// Relay serves the API group of package remote.
type Relay struct {
	Links *tunnel.Links
	// Nodes returns the sorted names of the cluster's servers and agents.
	Nodes func() []string

	running atomic.Int32 // commands
}

// Run waits until ctx ends. Then it gives running commands a moment, and ends the links.
func (r *Relay) Run(ctx context.Context) error {
	<-ctx.Done()
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
	defer cancel()
	_ = retry.Poll(grace, 50*time.Millisecond, func(context.Context) bool { return r.running.Load() == 0 }) // the others learn that the link is lost
	r.Links.Close()
	return nil
}

// Wrap serves the group's requests, and passes all others on to next. It must be inside the API server's filters, which
// authenticate, audit and authorize a request.
func (r *Relay) Wrap(next http.Handler, rights authorizer.UnconditionalAuthorizer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		info, ok := request.RequestInfoFrom(req.Context())
		if !ok || info.APIGroup != remote.Group {
			next.ServeHTTP(w, req)
			return
		}
		switch {
		case info.Verb == "list" && req.URL.Path == remote.NodesPath:
			respond(w, http.StatusOK, remote.NodeList{Nodes: r.Nodes()})
		case info.Verb == "create" && req.URL.Path == remote.NodesPath+"/"+info.Name+"/"+remote.Subresource:
			r.serveCommand(w, req, info.Name, rights)
		default:
			fail(w, http.StatusNotFound, "%s serves only the requests of cairnctl --node", remote.Group)
		}
	})
}

func (r *Relay) serveCommand(w http.ResponseWriter, req *http.Request, node string, rights authorizer.UnconditionalAuthorizer) {
	r.running.Add(1)
	defer r.running.Add(-1)
	who, ok := request.UserFrom(req.Context())
	if !ok {
		fail(w, http.StatusUnauthorized, "the request has no user")
		return
	}
	level := levelOf(req, rights, who, node)
	if level == "" {
		fail(w, http.StatusForbidden, "user %q has none of the verbs view, operate and admin on the machine %s", who.GetName(), node)
		return
	}
	audit.AddAuditAnnotation(req.Context(), levelAnnotation, string(level))
	if !slices.Contains(r.Nodes(), node) {
		fail(w, http.StatusNotFound, "the cluster has no server or agent named %q; see `kubectl get nodes`. A witness can be reached only by ssh", node)
		return
	}

	hop := remote.Hop{Name: node, Silence: remote.MachineSilence, Send: func(out *http.Request) (*http.Response, error) {
		answer, err := r.Links.RoundTrip(node, out)
		if errors.Is(err, tunnel.ErrNoLink) {
			return nil, remote.Unreachable("%s is not connected to this server: it is off, cut off from the network, or its cairnd is not running", node)
		}
		return answer, err
	}}
	switch code, refused := hop.Pass(w, req, remote.Caller{User: who.GetName(), Level: level}); {
	case refused != nil:
		fail(w, refused.Status, "%s", refused.Text)
	case code >= 0:
		audit.AddAuditAnnotation(req.Context(), exitAnnotation, strconv.Itoa(code))
	}
}

// levelOf returns the highest level that who has on node, or "". An error of the authorizer grants nothing. A request may name a lower
// one. A site's cairnd relies on that: it passes a hub's user on with all rights, and names the level.
func levelOf(req *http.Request, rights authorizer.UnconditionalAuthorizer, who user.Info, node string) remote.Level {
	most := cmp.Or(remote.Level(req.Header.Get(remote.LevelHeader)), remote.Admin)
	granted := remote.Highest(func(level remote.Level) bool {
		decision, _, _ := rights.Authorize(req.Context(), authorizer.AttributesRecord{
			User: who, Verb: string(level), ResourceRequest: true,
			APIGroup: remote.Group, APIVersion: "v1", Resource: remote.Resource, Subresource: remote.Subresource, Name: node,
		})
		return decision == authorizer.DecisionAllow
	})
	return remote.Lower(granted, most)
}

// fail answers with a Status, as Kubernetes would.
func fail(w http.ResponseWriter, code int, format string, args ...any) {
	respond(w, code, metav1.Status{
		TypeMeta: metav1.TypeMeta{Kind: "Status", APIVersion: "v1"},
		Status:   metav1.StatusFailure, Code: int32(code), Message: fmt.Sprintf(format, args...),
	})
}

func respond(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // the client may have left
}
