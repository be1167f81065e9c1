package site

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/forward"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// maxPassing bounds the open requests of a Gateway. It leaves a third of a link's streams to reports and commands.
const maxPassing = 64

var errNoAPI = errors.New("the site is connected, but its API server does not answer; `cairnctl --site NAME status` says why")

// GatewayOptions configure a Gateway. All are required.
type GatewayOptions struct {
	Allow config.Allowance
	// FrontProxy has the certificate whose holder names the user. Admin creates the roles of the levels.
	FrontProxy, Admin kubeclient.Access
	Node              ownnode.Client
	// Dial connects to the SSH server of a machine.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Log  *slog.Logger
}

// Gateway lets the hub's users reach the site's API server, and port 22 of its machines.
type Gateway struct {
	o        GatewayOptions
	passing  chan struct{} // has a value for each open request
	roles    roles
	machines addressBook
}

// NewGateway returns a Gateway that does nothing until its first request.
func NewGateway(o GatewayOptions) *Gateway {
	return &Gateway{o: o, passing: make(chan struct{}, maxPassing), roles: roles{admin: o.Admin}, machines: addressBook{api: o.Node}}
}

// as returns the access of one of a server's certificates to the cluster.
func (m *Member) as(user string) kubeclient.Access {
	return kubeclient.Direct{TLSDir: m.o.TLSDir, User: user, Membership: membership.Path, First: []string{layout.OwnBalancer()}}.Access
}

// gateway returns the machine's Gateway.
func (m *Member) gateway() *Gateway {
	return NewGateway(GatewayOptions{
		Allow: m.o.Fleet.Allowed(), FrontProxy: m.as("front-proxy"), Admin: m.as("admin"), Node: m.o.Node, Dial: new(net.Dialer).DialContext, Log: m.o.Log,
	})
}

// Register adds the Gateway to the routes of a link.
func (g *Gateway) Register(mux *http.ServeMux) {
	mux.Handle(fleet.ProxyPath+"/", Guard(g.o.Allow, g.serve))
}

func (g *Gateway) serve(w http.ResponseWriter, r *http.Request, c remote.Caller) {
	select {
	case g.passing <- struct{}{}:
		defer func() { <-g.passing }()
	default:
		w.Header().Set("Retry-After", "1")
		forward.Refuse(w, http.StatusTooManyRequests, "the site has %d open requests from the hub, which is the most", maxPassing)
		return
	}
	if path := strings.TrimPrefix(r.URL.Path, fleet.ProxyPath); path == fleet.SSHPath {
		g.serveSSH(w, r, c)
	} else {
		g.serveAPI(w, r, c, path)
	}
}

func (g *Gateway) serveAPI(w http.ResponseWriter, r *http.Request, c remote.Caller, path string) {
	switch needed, ok := levelFor(r.Method, path); {
	case !ok:
		forward.Refuse(w, http.StatusNotFound, "a site's kubeconfig reaches only Kubernetes' API. cairnctl needs the hub's kubeconfig, and --site")
		return
	case !c.Level.Includes(needed):
		g.refuse(w, c, needed)
		return
	}
	forward.FromLink(w, r, path, func(out *http.Request) (*http.Response, error) {
		api, err := g.o.FrontProxy()
		if err != nil { // the control plane writes the certificate when it first starts
			return nil, errNoAPI
		}
		if err := g.roles.ensure(r.Context(), c.Level); err != nil {
			return nil, err
		}
		out.URL.Scheme, out.URL.Host = api.Server.Scheme, api.Server.Host
		out.Header.Set("X-Remote-User", c.User)
		out.Header.Set("X-Remote-Group", groupOf(c.Level))
		answer, err := api.HTTP.Transport.RoundTrip(out)
		if err != nil {
			return nil, errNoAPI
		}
		if answer.StatusCode == http.StatusUnauthorized { // kubectl would blame the user's login
			answer.Body.Close()
			return nil, errors.New("the site's API server refuses the certificate of its front proxy; see `cairnctl --site NAME certificate list`")
		}
		return answer, nil
	})
}

// refuse says which of the two limits is too low.
func (g *Gateway) refuse(w http.ResponseWriter, c remote.Caller, needed remote.Level) {
	if !remote.Level(g.o.Allow).Includes(needed) {
		forward.Refuse(w, http.StatusForbidden, "this needs the level %s, and the site's cairn.fleet.allow is %s", needed, g.o.Allow)
		return
	}
	forward.Refuse(w, http.StatusForbidden, "this needs the level %s, and you have %s at this site. The hub's ClusterRole cairn:site-%[1]s grants it",
		needed, c.Level)
}
