package site

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"path"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// Commands answers the requests of "cairnctl --site".
type Commands struct {
	Node   string       // this machine
	Runner http.Handler // runs a command here, for the caller in the headers
	// Cluster reaches this server's own API server with the front proxy's certificate. It is nil on an agent. It must reach no other
	// server: that may be of a release whose relay ignores the level in a request.
	Cluster kubeclient.Access
	Log     *slog.Logger
}

// Register adds the routes to the Mux of a Site.
func (c Commands) Register(mux *http.ServeMux, allow config.Allowance) {
	mux.Handle("POST "+fleet.ExecPath, Guard(allow, c.run))
	mux.Handle("GET "+fleet.ExecPath, Guard(allow, c.list))
}

// run needs no Kubernetes for a command of this machine.
func (c Commands) run(w http.ResponseWriter, r *http.Request, who remote.Caller) {
	switch node := r.URL.Query().Get(fleet.NodeParameter); {
	case node == "" || node == c.Node:
		r.Body = who.Input(r)
		c.Runner.ServeHTTP(w, r)
	case !remote.ValidNode(node):
		http.Error(w, "no machine can have that name", http.StatusBadRequest)
	case c.Cluster == nil:
		http.Error(w, "an agent runs only its own commands", http.StatusBadRequest)
	default:
		c.pass(w, r, who, node)
	}
}

// pass sends a command through the cluster's relay.
func (c Commands) pass(w http.ResponseWriter, r *http.Request, who remote.Caller, node string) {
	hop := remote.Hop{Name: "the API server of " + c.Node, Silence: remote.ClusterSilence, Send: func(out *http.Request) (*http.Response, error) {
		api, err := c.relay(who)
		if err != nil {
			return nil, c.noCluster(node)
		}
		out.URL.Scheme, out.URL.Host, out.Host = api.Server.Scheme, api.Server.Host, ""
		out.URL.Path = path.Join(remote.NodesPath, node, remote.Subresource)
		answer, err := api.HTTP.Transport.RoundTrip(out)
		if err != nil && out.Context().Err() == nil {
			return nil, c.noCluster(node)
		}
		return answer, err
	}}
	code, refused := hop.Pass(w, r, who)
	if refused != nil {
		http.Error(w, refused.Text, refused.Status)
		return
	}
	c.Log.Info("remote command passed on", "user", who.User, "level", who.Level, "node", node, "code", code)
}

func (c Commands) noCluster(node string) error {
	return remote.Unreachable("%s is reached through the API server of %s, which does not answer. Leave out --node to reach that server", node, c.Node)
}

func (c Commands) list(w http.ResponseWriter, r *http.Request, who remote.Caller) {
	list := remote.NodeList{Nodes: []string{c.Node}, Incomplete: "the API server of " + c.Node + " does not answer"}
	ctx, cancel := context.WithTimeout(r.Context(), remote.ClusterSilence)
	defer cancel()
	if c.Cluster == nil {
		list.Incomplete = "an agent does not know them"
	} else if api, err := c.relay(who); err == nil {
		if all, err := api.Nodes(ctx); err == nil {
			list = all
		}
	}
	_ = json.NewEncoder(w).Encode(list) // the hub may have left
}

// relay returns a client of the cluster's relay, for requests whose path this package chooses.
func (c Commands) relay(who remote.Caller) (remote.Client, error) {
	api, err := c.Cluster()
	if err != nil {
		return remote.Client{}, err
	}
	return remote.Client{HTTP: &http.Client{Transport: relayUser{api.HTTP.Transport, who}}, Server: api.Server}, nil
}

// relayUser makes requests as a hub's user. The group passes RBAC, so the cluster needs no binding. The relay then grants only the level
// that the request names.
type relayUser struct {
	next http.RoundTripper
	who  remote.Caller
}

func (u relayUser) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header = http.Header{"X-Remote-User": {u.who.User}, "X-Remote-Group": {"system:masters"}}
	u.who.Name(r.Header)
	return u.next.RoundTrip(r)
}
