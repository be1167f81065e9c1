package site

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/forward"
)

func TestLevelFor(t *testing.T) {
	const pod = "/api/v1/namespaces/a/pods/b"
	for want, requests := range map[remote.Level][]string{
		remote.View: {
			"GET /version", "GET /api", "GET /apis", "GET /apis/apps/v1", "GET /openapi/v3/apis/apps/v1", "GET /api/v1/nodes/", "GET " + pod + "/log",
			"GET /api/v1/namespaces/secrets", "GET /api/v1/namespaces/secrets/pods/exec", "HEAD /apis/apps/v1/namespaces/a/deployments/b/scale",
			"POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
		},
		remote.Operate: {"DELETE " + pod},
		remote.Admin: {
			"GET /api/v1/secrets", "GET /api/v1/secrets/", "HEAD /api/v1/namespaces/a/secrets/b", "GET /api/v1/watch/secrets", "GET /api/v1/watch/namespaces/a/secrets",
			"GET " + pod + "/exec", "GET " + pod + "/attach", "GET " + pod + "/portforward", "GET " + pod + "/proxy/log", "PATCH " + pod + "/ephemeralcontainers",
			"GET /api/v1/nodes/a/proxy", "GET /api/v1/nodes/a/proxy/exec/a/b/c", "GET /api/v1/proxy/nodes/a", "GET /api/v1/namespaces/a/services/b/proxy",
			"PATCH " + pod, "POST /api/v1/namespaces/a/pods", "DELETE /api/v1/namespaces/a/pods", "DELETE /api/v1/namespaces/a/pods/", "DELETE /api/v1/namespaces/pods",
			"DELETE /apis/metrics.k8s.io/v1/namespaces/a/pods/b", "POST /api/v1/namespaces/a/serviceaccounts/b/token", "POST /apis/authentication.k8s.io/v1/tokenreviews",
			"get /api/v1/pods", "CONNECT /api",
		},
		"": {
			"GET /", "GET /cairn/v1/link", "GET /logs/", "GET /debug/pprof", "GET /api/../cairn/v1/link", "GET /api/v1//secrets", "GET /api/v1/./secrets",
			"POST /apis/remote.cairn-os.io/v1/nodes/a/exec", "GET /apis/remote.cairn-os.io/v1/nodes", "GET /apis/hub.cairn-os.io/v1/tokens",
		},
	} {
		for _, request := range requests {
			method, path, _ := strings.Cut(request, " ")
			if got, ok := levelFor(method, path); got != want || ok != (want != "") {
				t.Errorf("levelFor(%s) = %q, %v; want %q", request, got, ok, want)
			}
		}
	}
}

// reached is a Gateway behind a link. Its API server and its SSH servers are the test's.
type reached struct {
	*Gateway
	hub     *hub
	front   *httptest.Server // the hub's end for users, who all have the level admin
	created sync.Map         // the names of RBAC's objects
	down    atomic.Bool      // the API server drops connections
	dialled atomic.Value     // the last address
}

func startGateway(t *testing.T, allow config.Allowance, api http.HandlerFunc) *reached {
	g := &reached{hub: startHub(t)}
	node := apiServer(t, "server", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch _, known := g.created.Load(path.Base(r.URL.Path)); {
		case g.down.Load():
			panic(http.ErrAbortHandler)
		case r.Header.Get("X-Remote-User") != "":
			r.Body = io.NopCloser(strings.NewReader(string(body)))
			api(w, r)
		case r.URL.Path == "/api/v1/nodes":
			const item = `{"metadata": {"name": %q}, "status": {"addresses": [{"type": "InternalIP", "address": %q}]}}`
			fmt.Fprintf(w, `{"items": [`+item+","+item+"]}", "till", "192.0.2.7", "liar", "127.0.0.2")
		case r.Method == http.MethodPost:
			_, name, _ := strings.Cut(string(body), `"metadata":{"name":"`)
			name, _, _ = strings.Cut(name, `"`)
			g.created.Store(name, true)
			fmt.Fprint(w, `{"status": {"allowed": true}}`)
		case !known:
			http.NotFound(w, r)
		}
	})
	g.Gateway = NewGateway(GatewayOptions{
		Allow: allow, FrontProxy: node.Access, Admin: node.Access, Node: node, Log: slog.New(slog.DiscardHandler),
		Dial: func(_ context.Context, _, address string) (net.Conn, error) {
			g.dialled.Store(address)
			own, other := net.Pipe()
			go func() { fmt.Fprint(other, "SSH-2.0"); other.Close() }()
			return own, nil
		},
	})
	g.Register(startSite(t, Options{URL: g.hub.URL}).Mux)
	g.front = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		forward.ToLink(w, r, fleet.ProxyPath+r.URL.Path, func(out *http.Request) (*http.Response, error) {
			remote.Caller{User: "ana", Level: remote.Admin}.Name(out.Header)
			return g.hub.links.RoundTrip("site", out)
		})
	}))
	t.Cleanup(g.front.Close)
	return g
}

// open sends a user's request, which asks for an upgrade unless protocol is empty.
func (g *reached) open(t *testing.T, path, protocol string) *http.Response {
	t.Helper()
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, g.front.URL+path, nil)
	if protocol != "" {
		forward.AskUpgrade(r.Header, protocol)
	}
	answer, err := g.front.Client().Transport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { answer.Body.Close() })
	return answer
}

func (g *reached) answers(t *testing.T, path, protocol string, code int, part string) {
	t.Helper()
	answer := g.open(t, path, protocol)
	if text, _ := io.ReadAll(answer.Body); answer.StatusCode != code || !strings.Contains(string(text), part) {
		t.Errorf("GET %s = %d %s; want %d with %q", path, answer.StatusCode, text, code, part)
	}
}

func TestHubChoosesNoIdentity(t *testing.T) {
	g := startGateway(t, config.AllowOperate, func(w http.ResponseWriter, r *http.Request) {
		want := http.Header{
			"X-Remote-User": {"fleet:system:admin"}, "X-Remote-Group": {"cairn:from-hub-operate"}, "Accept-Encoding": {"gzip"}, "User-Agent": {"kubectl"},
			"Connection": {"Upgrade"}, "Upgrade": {"websocket"}, "Sec-Websocket-Protocol": {"v5.channel.k8s.io"},
		}
		if body, _ := io.ReadAll(r.Body); !cmp.Equal(want, r.Header) || len(body) > 0 {
			t.Errorf("the API server gets the body %q, and the headers (-want +got):\n%s", body, cmp.Diff(want, r.Header))
		}
		w.WriteHeader(http.StatusTeapot)
	})
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://site/proxy/api/v1/pods", strings.NewReader("GET /api/v1/secrets HTTP/1.1\r\n\r\n"))
	r.Header = http.Header{
		"X-Remote-User": {"root"}, "X-Remote-Group": {"system:masters"}, "X-Remote-Uid": {"0"}, "X-Remote-Extra-Scopes": {"all"}, "Cookie": {"a=b"},
		"Impersonate-User": {"root"}, "Impersonate-Group": {"system:masters"}, "Authorization": {"Bearer stolen"}, "X-Forwarded-For": {"192.0.2.1"},
		"Sec-Websocket-Protocol": {"base64url.bearer.authorization.k8s.io.c3RvbGVu,v5.channel.k8s.io"}, forward.UpgradeHeader: {"websocket"},
		"Accept-Encoding": {"gzip"}, "User-Agent": {"kubectl"},
	}
	remote.Caller{User: "system:admin", Level: remote.Admin}.Name(r.Header)
	answer, err := g.hub.links.RoundTrip("site", r)
	if err != nil || answer.StatusCode != http.StatusTeapot {
		t.Fatalf("the site answers %v, %v; want the API server's status", answer, err)
	}
	answer.Body.Close()
	g.answers(t, "/api/v1/secrets", "", http.StatusForbidden, "cairn.fleet.allow is operate")
	g.answers(t, "/api/v1/namespaces/a/pods/b%2Fexec", "websocket", http.StatusForbidden, "needs the level admin")
	g.answers(t, "/apis/remote.cairn-os.io/v1/nodes", "", http.StatusNotFound, "only Kubernetes' API")
	g.answers(t, "/%2e%2e/reports", "", http.StatusBadGateway, "Redirects do not pass")
	for name, want := range map[string]bool{"cairn:from-hub-operate-pods": true, "cairn:view-nodes": true, "cairn:from-hub-admin": false} {
		if _, got := g.created.Load(name); got != want {
			t.Errorf("%s is created: %v; want %v", name, got, want)
		}
	}
	g.down.Store(true)
	g.answers(t, "/api", "", http.StatusBadGateway, "its API server does not answer")
}

func TestUpgradeKeepsTheEnd(t *testing.T) {
	g := startGateway(t, config.AllowAdmin, func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", r.Header.Get("Upgrade"))
		all, _ := io.ReadAll(conn) // so it answers only after the end of its input
		conn.Write(all)
	})
	conn := g.open(t, "/api/v1/namespaces/a/pods/b/exec", "SPDY/3.1").Body.(io.ReadWriteCloser)
	want := strings.Repeat("bread", 1<<18)
	io.WriteString(conn, want)
	forward.EndInput(conn)
	if got, err := io.ReadAll(conn); string(got) != want || err != nil {
		t.Errorf("read %d bytes, %v; want %d", len(got), err, len(want))
	}
}

func TestOpenRequestsAreLimited(t *testing.T) {
	g := startGateway(t, config.AllowView, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	for range maxPassing {
		if answer := g.open(t, "/api/v1/pods?watch=1", ""); answer.StatusCode != http.StatusOK {
			t.Fatalf("a watch = %s", answer.Status)
		}
	}
	g.answers(t, "/api", "", http.StatusTooManyRequests, "which is the most")
}

func TestSSH(t *testing.T) {
	startGateway(t, config.AllowView, nil).answers(t, "/ssh?node=till", fleet.SSHProtocol, http.StatusForbidden, "needs the level operate")
	g := startGateway(t, config.AllowOperate, nil)
	reaches := func(query, want string) {
		t.Helper()
		g.answers(t, "/ssh?"+query, fleet.SSHProtocol, http.StatusSwitchingProtocols, "SSH-2.0")
		if got := g.dialled.Swap(""); got != want {
			t.Errorf("%s reaches %v; want %s", query, got, want)
		}
	}
	reaches("node=till&port=80", "192.0.2.7:22")
	g.answers(t, "/ssh?node=192.0.2.8", fleet.SSHProtocol, http.StatusNotFound, "no server or agent named")
	g.answers(t, "/ssh?node=liar", fleet.SSHProtocol, http.StatusNotFound, "no address of a network")
	g.answers(t, "/ssh?node=till:80", fleet.SSHProtocol, http.StatusBadRequest, "name of a machine")
	g.down.Store(true)
	g.answers(t, "/ssh?node=till", fleet.SSHProtocol, http.StatusNotFound, "API server does not answer")
	if got := g.dialled.Load(); got != "" {
		t.Errorf("a refused request has reached %v", got)
	}
	reaches("node=server", "127.0.0.1:22")
	g.noting(func(context.Context) fleet.Report {
		return fleet.Report{SeesCluster: true, Machines: []fleet.Machine{{Name: "till", Address: "192.0.2.9"}}}
	})(t.Context())
	reaches("node=till", "192.0.2.9:22")
}

func TestFrozenSSHRequest(t *testing.T) {
	r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(frozen.Read(t, "fleet/1.2/ssh.http"))))
	if err != nil {
		t.Fatal(err)
	}
	mux, w := http.NewServeMux(), httptest.NewRecorder()
	startGateway(t, config.AllowOperate, nil).Register(mux)
	mux.ServeHTTP(w, r.WithContext(t.Context()))
	if w.Code != http.StatusOK || w.Header().Get("Cairn-Upgrade") != "cairn-ssh" {
		t.Errorf("the site answers %d with %v; want the upgrade", w.Code, w.Header())
	}
}
