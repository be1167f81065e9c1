package control

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/cairn-os/cairn/pkg/cluster/approver"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
)

// cas returns options whose certificates exist.
func cas(t *testing.T) Options {
	t.Helper()
	o := testOptions()
	o.DataDir, o.RunDir = t.TempDir(), t.TempDir()
	if _, err := pki.Ensure(o.pki()); err != nil {
		t.Fatal(err)
	}
	return o
}

// certificate returns one of the CA, and its key.
func certificate(t *testing.T, o Options, ca string, r pki.Request) (*x509.Certificate, *ecdsa.PrivateKey) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	text, err := pki.Sign(o.tls(), ca, key.Public(), r)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(text)
	c, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return c, key
}

// asked is a request over a connection from that address to 192.0.2.7.
func asked(t *testing.T, c *x509.Certificate, from string) *http.Request {
	local := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IP{192, 0, 2, 7}, Port: 6443})
	r := httptest.NewRequest(http.MethodGet, "/", nil).WithContext(local)
	r.RemoteAddr, r.TLS = from, &tls.ConnectionState{PeerCertificates: []*x509.Certificate{c}}
	return r
}

// TestNodeOf looks at certificates that are not a node's, or were not made by the CA of clients, and at where
// those of servers come from.
func TestNodeOf(t *testing.T) {
	o, stranger := cas(t), cas(t)
	client, server := []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	nodes := []string{pki.NodeGroup}
	node := func(name string) pki.Request {
		return pki.Request{User: "system:node:" + name, Groups: nodes, Usages: client}
	}
	book := newNodeBook(nil, nil)
	book.synced = true
	long := time.Now().Add(-1000 * time.Hour)
	book.nodes["shop-2"] = join.NodeRecord{Name: "shop-2", Role: membership.Agent, Joined: long}
	book.nodes["shop-3"] = join.NodeRecord{Name: "shop-3", Role: membership.Server, Joined: long, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.3")}}
	book.asked["gone"] = time.Now() // the cluster itself is not asked
	for _, tt := range []struct {
		name    string
		from    Options
		ca      string
		request pki.Request
		source  string
		node    string
		problem string
	}{
		{"agent", o, pki.ClientCA, node("shop-2"), "198.51.100.1:1", "shop-2", ""},
		{"an agent that was removed", o, pki.ClientCA, node("gone"), "198.51.100.1:1", "", "gone was removed from the cluster"},
		{"own node", o, pki.ClientCA, node("shop-1"), "127.0.0.1:1", "shop-1", ""},
		{"own node by IPv6", o, pki.ClientCA, node("shop-1"), "[::1]:1", "shop-1", ""},
		{"own node by the address it asks", o, pki.ClientCA, node("shop-1"), "192.0.2.7:1", "shop-1", ""},
		{"own node by another address of its own", o, pki.ClientCA, node("shop-1"), "192.0.2.8:1", "shop-1", ""},
		{"own node from elsewhere", o, pki.ClientCA, node("shop-1"), "192.0.2.9:1", "", "192.0.2.9 is not this machine"},
		{"another server", o, pki.ClientCA, node("shop-3"), "192.0.2.3:1", "shop-3", ""},
		{"another server from elsewhere", o, pki.ClientCA, node("shop-3"), "192.0.2.9:1", "", "192.0.2.9 is not one of its addresses"},
		{"no group", o, pki.ClientCA, pki.Request{User: "system:node:shop-2", Usages: client}, "", "", "is not a node"},
		{"a person", o, pki.ClientCA, pki.Request{User: "ann", Groups: nodes, Usages: client}, "", "", `"ann" is not a node`},
		{"no name", o, pki.ClientCA, node(""), "", "", "is not a node"},
		{"joining", o, pki.ClientCA, pki.Request{User: "cairn:join:shop-2", Groups: []string{joiningGroup}, Usages: client}, "", "", "is not a node"},
		{"serving", o, pki.ClientCA, pki.Request{User: "system:node:shop-2", Groups: nodes, Usages: server}, "", "", "incompatible key usage"},
		{"kubelet's serving CA", o, pki.KubeletCA, node("shop-2"), "", "", "unknown authority"},
		{"another cluster", stranger, pki.ClientCA, node("shop-2"), "", "", "unknown authority"},
		{"expired", o, pki.ClientCA, pki.Request{User: "system:node:shop-2", Groups: nodes, Usages: client, Life: time.Minute,
			Now: func() time.Time { return time.Now().Add(-time.Hour) }}, "", "", "expired"},
	} {
		c, _ := certificate(t, tt.from, tt.ca, tt.request)
		f := newFront(o, slog.New(slog.DiscardHandler))
		f.addresses, f.nodes = []netip.Addr{netip.MustParseAddr("192.0.2.8")}, book
		node, err := f.nodeOf(asked(t, c, tt.source))
		if node != tt.node || (err == nil) != (tt.problem == "") || err != nil && !strings.Contains(err.Error(), tt.problem) {
			t.Errorf("%s: nodeOf = %q, %v; want %q, %q", tt.name, node, err, tt.node, tt.problem)
		}
	}
}

// TestRefused has removed and replaced machines ask the apiserver.
func TestRefused(t *testing.T) {
	o, stranger := cas(t), cas(t)
	request := func(name string) pki.Request { return pki.ClientRequest(pki.NodeUser(name), pki.NodeGroup) }
	c, _ := certificate(t, o, pki.ClientCA, request("shop-2"))
	own, _ := certificate(t, o, pki.ClientCA, request("shop-1"))
	person, _ := certificate(t, o, pki.ClientCA, pki.ClientRequest("ann"))
	foreign, _ := certificate(t, stranger, pki.ClientCA, request("shop-2"))
	hash := approver.KeyHash(c.RawSubjectPublicKeyInfo)
	agent := func(joined time.Time, keys ...string) *join.NodeRecord {
		return &join.NodeRecord{Name: "shop-2", Role: membership.Agent, Joined: joined, ClientKeys: keys}
	}
	for _, tt := range []struct {
		name    string
		record  *join.NodeRecord
		cluster *join.NodeRecord // has it already, but the book does not
		cert    *x509.Certificate
		want    string
	}{
		{"its key", agent(time.Now(), "a", hash), nil, c, ""},
		{"its key, just recorded", agent(time.Now(), "a"), agent(time.Now(), hash, "a"), c, ""},
		{"another's key", agent(time.Now(), "a"), nil, c, "the name shop-2 belongs to another machine now"},
		{"a key unknown since a restore", agent(c.NotBefore, "a"), nil, c, ""},
		{"a key forgotten after three others", agent(c.NotBefore.Add(backdate), "a", "b", "c"), nil, c, ""},
		{"another's key after three", agent(time.Now(), "a", "b", "c"), nil, c, "the name shop-2 belongs to another machine now"},
		{"signed just before the other joined", agent(c.NotBefore.Add(backdate), "a"), nil, c, "another machine now"},
		{"removed", nil, nil, c, "shop-2 was removed from the cluster"},
		{"joined again", nil, agent(time.Now(), hash), c, ""},
		{"a witness", &join.NodeRecord{Name: "shop-2", Role: membership.Witness}, nil, c, "which has no node"},
		{"a server", &join.NodeRecord{Name: "shop-2", Role: membership.Server}, nil, c, ""},
		{"the own node, not recorded yet", nil, nil, own, ""},
		{"a person", nil, nil, person, ""},
		{"another CA's: Kubernetes decides", nil, nil, foreign, ""},
	} {
		client := fake.NewClientset()
		book := newNodeBook(client, nil)
		for _, r := range []*join.NodeRecord{tt.record, tt.cluster} {
			if r == nil {
				continue
			}
			s := secretOf(*r)
			_ = client.Tracker().Delete(corev1.SchemeGroupVersion.WithResource("secrets"), s.Namespace, s.Name) // the first time there is none
			if err := client.Tracker().Add(s); err != nil {
				t.Fatal(err)
			}
		}
		if tt.record != nil {
			book.nodes[tt.record.Name] = *tt.record
		}
		f := newFront(o, slog.New(slog.DiscardHandler))
		f.nodes = book
		through := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
		ask := func() (int, string) {
			w := httptest.NewRecorder()
			f.wrap(through).ServeHTTP(w, asked(t, tt.cert, "198.51.100.1:1"))
			return w.Code, w.Body.String()
		}
		early := http.StatusServiceUnavailable
		if tt.cert == own || tt.cert == person {
			early = http.StatusTeapot
		}
		if code, _ := ask(); code != early {
			t.Errorf("%s: %d before the records are known; want %d", tt.name, code, early)
		}
		book.synced = true
		code, text := ask()
		want := http.StatusUnauthorized
		if tt.want == "" {
			want = http.StatusTeapot
		}
		if code != want || !strings.Contains(text, tt.want) {
			t.Errorf("%s: %d %s; want %d, %q", tt.name, code, text, want, tt.want)
		}
	}
}

// TestFrontBeforeJoining sends machines away until the cluster is ready, and passes other requests on.
func TestFrontBeforeJoining(t *testing.T) {
	f := newFront(testOptions(), slog.New(slog.DiscardHandler))
	next := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	ask := func(path string, want int) {
		t.Helper()
		w := httptest.NewRecorder()
		f.wrap(next).ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, nil))
		if w.Code != want {
			t.Errorf("%s: %d; want %d", path, w.Code, want)
		}
	}
	ask(join.JoinPath, http.StatusServiceUnavailable)
	ask("/api", http.StatusTeapot)
	f.open(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	ask(join.JoinPath, http.StatusOK)
}

// TestFrontHoldsRequests has clients come while the API server starts.
func TestFrontHoldsRequests(t *testing.T) {
	const start = 3 * time.Second
	named := func(name string) *tls.ConnectionState {
		return &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{Subject: pkix.Name{CommonName: name}, SerialNumber: big.NewInt(1)}}}
	}
	for _, c := range []struct {
		who, path   string
		tls         *tls.ConnectionState
		ready, want time.Duration
	}{
		{"a pod", "/api", &tls.ConnectionState{}, start, start},
		{"a balancer", "/readyz", &tls.ConnectionState{}, start, start},
		{"a person", "/api", named("ana"), start, start},
		{"a person, when the start hangs", "/api", named("ana"), time.Hour, holdLimit},
		{"a person who asks why", "/readyz?verbose", named("ana"), start, 0},
		{"a check of liveness", "/livez/ping", &tls.ConnectionState{}, start, 0},
		{"the API server itself", "/api", &tls.ConnectionState{ServerName: "apiserver-loopback-client"}, start, 0},
		{"the control plane", "/readyz", named(pki.ControlUser), start, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFront(testOptions(), slog.New(slog.DiscardHandler))
			f.starting.Store(true)
			defer time.AfterFunc(c.ready-time.Millisecond, func() { f.starting.Store(false) }).Stop()
			r, w, begin := httptest.NewRequest(http.MethodGet, c.path, nil), httptest.NewRecorder(), time.Now()
			r.TLS = c.tls
			f.wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })).ServeHTTP(w, r)
			if held := time.Since(begin); held != c.want || w.Code != http.StatusTeapot {
				t.Errorf("%s gets %d after %v; want Kubernetes' answer after %v", c.who, w.Code, held, c.want)
			}
		})
	}
}

func TestAbandonedRequestDoesNotReachKubernetes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFront(testOptions(), slog.New(slog.DiscardHandler))
		f.starting.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), holdLimit/2)
		defer cancel()
		w := httptest.NewRecorder()
		f.wrap(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/readyz", nil))
		if w.Code != http.StatusServiceUnavailable {
			t.Errorf("status %d; want the front's %d", w.Code, http.StatusServiceUnavailable)
		}
	})
}

func TestOnlyDistantClientsGetCompression(t *testing.T) {
	f := &front{addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, pods: parsePrefixes("10.42.0.0/16", "fd42::/48")}
	for remote, want := range map[string]string{
		"127.0.0.1:1": "", "[::1]:1": "", "192.0.2.1:1": "", "[::ffff:192.0.2.1]:1": "", "10.42.3.7:1": "", "[fd42::7]:1": "",
		"192.0.2.2:1": "gzip", "[2001:db8::1]:1": "gzip",
	} {
		r := httptest.NewRequest(http.MethodGet, "/api/v1/pods", nil)
		r.RemoteAddr, r.Header = remote, http.Header{"Accept-Encoding": {"gzip"}}
		got := "no request"
		f.wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.Header.Get("Accept-Encoding") })).ServeHTTP(httptest.NewRecorder(), r)
		if got != want {
			t.Errorf("from %s the API server gets Accept-Encoding %q; want %q", remote, got, want)
		}
	}
}
