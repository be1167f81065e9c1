package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	maxRequest = 1 << 20
	// forwarded is a header that marks a request which one member passed on to another. It is not passed on again.
	forwarded = "Cairn-Forwarded"
)

// closing is a connection that reports when it was closed.
type closing struct {
	net.Conn
	from   *peer.Identity // nil for a client of the store
	once   sync.Once
	closed chan struct{}
}

func (c *closing) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// api answers the operator and the other members over HTTP.
type api struct {
	*shared
	node  *Node
	peers *inbox // their connections
}

// handler returns the admin API, for the operator's socket or for peers. Only the operator, and servers that are members, may
// administer the store or read its data. Witnesses may not.
func (a *api) handler(operator bool) http.Handler {
	mux := http.NewServeMux()
	guard := a.forServers
	if operator {
		guard = func(h http.HandlerFunc) http.HandlerFunc { return h }
		mux.HandleFunc("GET /v1/members", a.atLeader(answer(a.handleStatus)))
		mux.Handle("GET /metrics", a.metricsHandler())
	}
	mux.HandleFunc("GET /v1/status", answer(a.handleStatus))
	mux.HandleFunc("GET /v1/alive", answer(a.handleAlive))
	mux.HandleFunc("POST /v1/book", answer(a.handleBook))
	mux.HandleFunc("POST /v1/join", forItself(a.atLeader(answer(a.handleJoin))))
	mux.HandleFunc("DELETE /v1/members/{id}", guard(a.atLeader(answer(a.handleRemove))))
	mux.HandleFunc("POST /v1/leader", guard(a.atLeader(answer(a.handleLead))))
	mux.HandleFunc("POST /v1/snapshot", guard(a.atLeader(answer(a.handleTake))))
	mux.HandleFunc("GET /v1/snapshots", guard(a.atMember(answer(a.node.snapshots.handleList))))
	mux.HandleFunc("GET /v1/snapshots/{name}", guard(a.atMember(a.node.snapshots.handleDownload)))
	return http.MaxBytesHandler(mux, maxRequest)
}

// serveHTTP answers requests on l until ctx ends.
func serveHTTP(ctx context.Context, l net.Listener, h http.Handler) error {
	srv := &http.Server{
		Handler: h, ReadHeaderTimeout: 5 * time.Second, IdleTimeout: 2 * time.Minute,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ConnContext: withCaller,
	}
	stop := context.AfterFunc(ctx, func() { _ = srv.Close() })
	defer stop()
	if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) && ctx.Err() == nil {
		return err
	}
	return nil
}

// serveMember passes a peer's connection to the HTTP server.
func (a *api) serveMember(ctx context.Context, from uint64, conn net.Conn) {
	who, ok := peer.IdentityOf(conn, from)
	if !ok {
		return
	}
	tracked := &closing{Conn: conn, from: &who, closed: make(chan struct{})}
	if !a.peers.offer(tracked) {
		return
	}
	select {
	case <-tracked.closed:
	case <-ctx.Done():
	}
}

// atLeader calls h if this member leads. Otherwise it passes the request on to the leader.
func (a *api) atLeader(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		now := a.node.router.route()
		switch {
		case now.service != nil:
			h(w, r)
		case now.leader == 0 || now.leader == a.member.ID():
			writeProblem(w, http.StatusServiceUnavailable, errors.New("the store has no leader at the moment: is a quorum of its voters up?"))
		case r.Header.Get(forwarded) != "":
			writeJSON(w, http.StatusMisdirectedRequest, storeapi.Problem{Error: "this member does not lead", Leader: storeapi.ID(now.leader)})
		default:
			a.forward(w, r, now.leader)
		}
	}
}

// forward passes a request on to another member, and returns its answer.
func (a *api) forward(w http.ResponseWriter, r *http.Request, to uint64) {
	req, err := http.NewRequestWithContext(r.Context(), r.Method, "http://store"+r.URL.RequestURI(), r.Body)
	if err != nil {
		writeProblem(w, http.StatusBadRequest, err)
		return
	}
	req.Header.Set(forwarded, "1")
	// A connection per request: they are rare.
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return a.network.Dial(ctx, to, protocolMember)
	}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		writeProblem(w, http.StatusBadGateway, err)
		return
	}
	defer resp.Body.Close()
	w.WriteHeader(resp.StatusCode)
	_, _ = io.Copy(w, resp.Body) // The caller sees a short body.
}

func writeJSON(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(body) // The caller sees a short body.
}

func writeProblem(w http.ResponseWriter, code int, err error) {
	writeJSON(w, code, storeapi.Problem{Error: err.Error()})
}

// atMember calls h if the query names this member or none. Otherwise it passes the request on to the member that it names.
func (a *api) atMember(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		text := r.URL.Query().Get("member")
		if text == "" {
			h(w, r)
			return
		}
		id, err := storeapi.ParseID(text)
		switch {
		case err != nil:
			writeProblem(w, http.StatusBadRequest, err)
		case uint64(id) == a.member.ID():
			h(w, r)
		case r.Header.Get(forwarded) != "":
			writeProblem(w, http.StatusMisdirectedRequest, fmt.Errorf("this is not member %s", id))
		case a.network == nil || len(a.node.addresses.entries()[uint64(id)].Addresses) == 0:
			writeProblem(w, http.StatusNotFound, fmt.Errorf("no address of member %s is known", id))
		default:
			a.forward(w, r, uint64(id))
		}
	}
}
