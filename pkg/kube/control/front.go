package control

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	genericapiserver "k8s.io/apiserver/pkg/server"

	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/split"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/kube/control/access"
	"github.com/cairn-os/cairn/pkg/kube/imagecache"
	"github.com/cairn-os/cairn/pkg/linux/linger"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// A request that comes during the start waits at most holdLimit. It checks every holdPause whether it may go on.
const holdLimit, holdPause = 30 * time.Second, 25 * time.Millisecond

// front handles Cairn's own paths on the apiserver's port, before Kubernetes authenticates the request. It passes all other requests on
// to Kubernetes.
type front struct {
	node        string // the machine's own
	addresses   []netip.Addr
	pods        []netip.Prefix
	clientCA    string          // file; read again for each tunnel, as the CA may change
	nodes       *nodeBook       // nil: other nodes are unknown
	kubeconfigs *access.Checker // nil: all count
	sessions    sessions
	tunnel      http.Handler // nil: there are no tunnels
	links       http.Handler
	split       http.Handler
	images      *imagecache.Cache // nil: there is none
	log         *slog.Logger
	now         func() time.Time
	joining     atomic.Pointer[http.Handler] // nil until the cluster is ready to take machines in
	starting    atomic.Bool                  // the API server listens, and has not been ready yet
}

func newFront(o Options, log *slog.Logger) *front {
	f := &front{
		node: o.Node, addresses: o.addresses, pods: o.Settings.PodCIDRs, clientCA: o.ca(pki.ClientCA), split: o.Split, images: o.Images,
		log: log, now: time.Now,
	}
	if f.split == nil {
		f.split = http.NotFoundHandler()
	}
	return f
}

// open lets machines join.
func (f *front) open(joining http.Handler) { f.joining.Store(&joining) }

func (f *front) wrap(next http.Handler) http.Handler {
	next = linger.Handler(next) // for exec and attach
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case join.CAPath, join.JoinPath, join.RenewPath, enroll.Path:
			f.serveJoin(w, r)
		case split.Path:
			f.split.ServeHTTP(w, r)
		case tunnel.Path:
			f.serveTunnel(w, r)
		case tunnel.LinkPath:
			// As a session, a link ends when its machine is removed or its CA is replaced.
			who, _ := f.callerOf(r)
			f.sessions.serve(who, w, r, f.links.ServeHTTP)
		case imagecache.Path:
			who, _ := f.callerOf(r)
			f.sessions.serve(who, w, r, f.serveImages)
		default:
			f.serveAPI(w, r, next)
		}
	})
}

// serveAPI passes a request on to Kubernetes, unless it has the certificate of a node that was removed or of a kubeconfig that is
// revoked or unknown. Kubernetes would accept those until they expire.
func (f *front) serveAPI(w http.ResponseWriter, r *http.Request, next http.Handler) {
	who, ok := f.callerOf(r)
	f.hold(r, who, ok)
	if forHub := strings.HasPrefix(r.Header.Get("X-Remote-User"), fleet.UserPrefix); f.nearby(r.RemoteAddr) && !forHub {
		r.Header.Del("Accept-Encoding")
	}
	switch {
	case r.Context().Err() != nil: // Kubernetes would work on it and log four errors, while its start needs the processor
		respondStatus(w, apierrors.NewServiceUnavailable("the request was canceled"))
	case !ok:
		f.sessions.serve(caller{}, w, r, next.ServeHTTP)
	case !f.knows(who): // a thief can wait for a start, or cause one
		w.Header().Set("Retry-After", "1")
		respondStatus(w, apierrors.NewServiceUnavailable("this server is starting"))
	default:
		f.sessions.serve(who, w, r, func(w http.ResponseWriter, r *http.Request) { // first, so that no removal comes in between
			if err := f.refused(r, who); err != nil {
				f.log.Debug("request refused", "source", r.RemoteAddr, "error", err)
				respondStatus(w, err)
				return
			}
			next.ServeHTTP(w, r)
		})
	}
}

// nearby reports whether a client at remote, host:port, is on this machine or in a pod. Compression would not make its answers faster,
// and takes 1 MB for each of them.
func (f *front) nearby(remote string) bool {
	from, err := netip.ParseAddrPort(remote)
	if err != nil {
		return false
	}
	a := from.Addr().Unmap()
	inPod := slices.ContainsFunc(f.pods, func(p netip.Prefix) bool { return p.Contains(a) })
	return inPod || a.IsLoopback() || slices.Contains(f.addresses, a)
}

// hold delays a request while the API server starts, at most for holdLimit. Until its caches have synced Kubernetes answers with 403,
// and clients back off for longer than the start lasts. who and checked are what callerOf returned.
func (f *front) hold(r *http.Request, who caller, checked bool) {
	if !f.starting.Load() || partOfStart(r) {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), holdLimit)
	defer cancel()
	_ = retry.Poll(ctx, holdPause, func(context.Context) bool { // after the limit, the client gets the answer that it would have got
		return !f.starting.Load() && (!checked || f.knows(who))
	})
}

// partOfStart reports whether the start needs a request, or somebody asks why it takes so long. A client that only claims this gains nothing.
func partOfStart(r *http.Request) bool {
	if strings.HasPrefix(r.URL.Path, "/livez") || r.URL.Path == "/readyz" && r.URL.RawQuery != "" {
		return true
	}
	if r.TLS == nil {
		return false
	}
	if r.TLS.ServerName == genericapiserver.LoopbackClientServerNameOverride {
		return true
	}
	return len(r.TLS.PeerCertificates) > 0 && r.TLS.PeerCertificates[0].Subject.CommonName == pki.ControlUser
}

// callerOf returns whose certificate a request claims to have. It returns false if that cannot be put out: for this server's own node, for
// the parts of the control plane, and without a certificate.
func (f *front) callerOf(r *http.Request) (caller, bool) {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return caller{}, false
	}
	c := r.TLS.PeerCertificates[0]
	if node, ok := nodeIn(c); ok {
		return caller{node: node}, f.nodes != nil && node != f.node
	}
	return caller{kubeconfig: access.ID(c)}, f.kubeconfigs != nil && !reservedName(c.Subject.CommonName)
}

// knows reports whether the records are loaded that say if who was put out.
func (f *front) knows(who caller) bool {
	if who.node != "" {
		return f.nodes.ready()
	}
	return f.kubeconfigs.Ready()
}

// refused returns why a request of who must not reach Kubernetes, or nil.
func (f *front) refused(r *http.Request, who caller) *apierrors.StatusError {
	if who.node != "" {
		if err := f.refusedNode(r, who.node); err != nil {
			return apierrors.NewUnauthorized(err.Error())
		}
		return nil
	}
	trusted := func() bool { _, err := f.verify(r.TLS); return err == nil }
	switch err := f.kubeconfigs.Check(r.Context(), r.TLS.PeerCertificates[0], trusted); {
	case errors.As(err, new(access.Refusal)):
		return apierrors.NewUnauthorized(err.Error())
	case err != nil:
		return apierrors.NewServiceUnavailable(err.Error())
	}
	return nil
}

// endRetired ends the sessions whose certificate or token was signed by a key that is not trusted any more. Their clients connect again,
// unless they are thieves.
func (f *front) endRetired(accounts *accountKeys) {
	f.sessions.end(func(s *session) bool {
		if s.tls != nil && len(s.tls.PeerCertificates) > 0 {
			if _, err := f.verify(s.tls); err != nil {
				return true
			}
		}
		return slices.ContainsFunc(s.tokens, accounts.foreign)
	})
}

// respondStatus answers as Kubernetes would.
func respondStatus(w http.ResponseWriter, err *apierrors.StatusError) {
	status := err.Status()
	status.Kind, status.APIVersion = "Status", "v1"
	respond(w, int(status.Code), status)
}

// serveJoin hands a request of anybody to pkg/cluster/join or to package machines, which limit them.
func (f *front) serveJoin(w http.ResponseWriter, r *http.Request) {
	if joining := f.joining.Load(); joining != nil {
		(*joining).ServeHTTP(w, r)
		return
	}
	w.Header().Set("Retry-After", "1")
	respond(w, http.StatusServiceUnavailable, map[string]string{"code": "unavailable", "text": "this server is starting"})
}

// serveTunnel passes the connection of a node on to the tunnels. It may last for months.
func (f *front) serveTunnel(w http.ResponseWriter, r *http.Request) {
	if f.tunnel == nil {
		http.NotFound(w, r)
		return
	}
	f.tunnel.ServeHTTP(w, r)
}

// serveImages lets a node ask the image cache.
func (f *front) serveImages(w http.ResponseWriter, r *http.Request) {
	switch node, err := f.nodeOf(r); {
	case err != nil:
		respondStatus(w, apierrors.NewUnauthorized(err.Error()))
	case f.images == nil:
		http.NotFound(w, r)
	default:
		f.images.Serve(w, r, imagecache.Caller{Node: node, IsServer: node == f.node || f.nodes.isServer(node)})
	}
}

// identify is nodeOf for tunnels and links.
func (f *front) identify(r *http.Request) (node string, ok bool) {
	node, err := f.nodeOf(r)
	if err != nil {
		f.log.Info("tunnel refused", "source", r.RemoteAddr, "error", err)
	}
	return node, err == nil
}
