package hub

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const admin = apiservertest.Admin

func keyFor(name string) fleet.Key {
	seed := sha256.Sum256([]byte(name))
	return fleet.KeyOf(seed[:])
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if retry.Poll(ctx, 20*time.Millisecond, func(context.Context) bool { return done() }) != nil {
		t.Fatalf("never: %s", what)
	}
}

// testHub is a Hub on the loopback address.
type testHub struct {
	*Hub
	t       *testing.T
	api     *apiservertest.Server
	address string
	stop    func()
}

func newHub(t *testing.T, config *rest.Config) *Hub {
	h, err := New(Options{Key: keyFor("hub"), Config: config, Problems: new(problem.Board)})
	must(t, err)
	h.times.tick = 20 * time.Millisecond
	return h
}

func startHub(t *testing.T, api *apiservertest.Server, settle, grace time.Duration) *testHub {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	h := &testHub{Hub: newHub(t, api.Config(admin)), t: t, api: api, address: l.Addr().String()}
	h.times.settle, h.times.grace = settle, grace
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- h.Run(ctx, l) }()
	h.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run = %v", err)
		}
	})
	t.Cleanup(h.stop)
	eventually(t, "the hub is ready", h.Ready)
	return h
}

// Authorize asks the API server's RBAC.
func (h *testHub) Authorize(ctx context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
	review, err := h.client.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{
			User: a.GetUser().GetName(), Groups: a.GetUser().GetGroups(), ResourceAttributes: &authorizationv1.ResourceAttributes{
				Verb: a.GetVerb(), Group: a.GetAPIGroup(), Resource: a.GetResource(), Subresource: a.GetSubresource(),
				Namespace: a.GetNamespace(), Name: a.GetName(),
			},
		},
	}, metav1.CreateOptions{})
	if err != nil || !review.Status.Allowed {
		return authorizer.DecisionNoOpinion, "", err
	}
	return authorizer.DecisionAllow, "", nil
}

// asks sends a request to the hub's API as a user, checks the answer's status, and decodes it into out.
func (h *testHub) asks(who, method, path string, in, out any, want int) {
	h.t.Helper()
	body, err := json.Marshal(in)
	must(h.t, err)
	info := &user.DefaultInfo{Name: who}
	if who == admin {
		info.Groups = []string{user.SystemPrivilegedGroup}
	}
	w := httptest.NewRecorder()
	h.Wrap(nil, h).ServeHTTP(w, httptest.NewRequestWithContext(request.WithUser(h.t.Context(), info), method, path, bytes.NewReader(body)))
	if w.Code != want {
		h.t.Fatalf("%s %s %s as %s = %d %s; want %d", method, path, body, who, w.Code, w.Body, want)
	}
	if out != nil {
		must(h.t, json.Unmarshal(w.Body.Bytes(), out))
	}
}

// token returns the ID of a new token, and what a Hello has of it.
func (h *testHub) token(r fleet.TokenRequest) (id, text string) {
	h.t.Helper()
	var made fleet.Token
	h.asks(admin, "POST", fleet.TokensPath, r, &made, http.StatusOK)
	parsed, err := token.Parse(made.Text)
	if err != nil || parsed.Truncated() || parsed.Pin != string(keyFor("hub").Fingerprint()) || made.Port == 0 {
		h.t.Fatalf("the token %+v is not whole: %v", made, err)
	}
	return parsed.ID, parsed.ID + ":" + parsed.Secret
}

func (h *testHub) sitesOf(who, namespace string) dynamic.ResourceInterface {
	return dynamic.NewForConfigOrDie(h.api.Config(who)).Resource(Resource).Namespace(namespace)
}

// put creates a Site as GitOps would, with the key of a shop.
func (h *testHub) put(who, namespace, name, shop string) error {
	_, err := h.sitesOf(who, namespace).Create(h.t.Context(), &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": fleet.Group + "/v1", "kind": "Site", "metadata": map[string]any{"name": name},
		"spec": map[string]any{"key": string(keyFor(shop).Fingerprint())},
	}}, metav1.CreateOptions{})
	return err
}

func (h *testHub) patch(who, namespace, name, patch string, subresources ...string) error {
	_, err := h.sitesOf(who, namespace).Patch(h.t.Context(), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}, subresources...)
	return err
}

// stores waits until Kubernetes has a Site in a state and with a first problem.
func (h *testHub) stores(namespace, name string, state fleet.State, code problem.Code) (o *storedSite) {
	h.t.Helper()
	eventually(h.t, fmt.Sprint(namespace, "/", name, " is ", state, " ", code), func() bool {
		u, err := h.sitesOf(admin, namespace).Get(h.t.Context(), name, metav1.GetOptions{})
		must(h.t, err)
		parsed, _ := parseSite(u)
		o = parsed.(*storedSite)
		return o.judged() && o.status.State == state && o.status.Problem == code
	})
	return o
}

// server plays a server of a site, which may break the rules.
type server struct {
	net.Conn
	t        *testing.T
	status   int    // of the hub's answer
	refusal  string // its text
	standing atomic.Pointer[fleet.Standing]
	bundle   atomic.Pointer[bundle.Signed] // the last offer
	lines    chan []byte

	accepted bool
	closed   chan struct{}
	once     sync.Once
}

func hello(node, token string) fleet.Hello {
	return fleet.Hello{Oldest: fleet.OldestProtocol, Newest: fleet.NewestProtocol, Node: node, Token: token}
}

// connect asks for a link with the key of a shop, and checks the answer's status.
func (h *testHub) connect(shop string, hello fleet.Hello, want int) *server {
	h.t.Helper()
	s := h.dial(shop, fleet.LinkPath, hello)
	if s.status != want {
		h.t.Fatalf("the link of %s = %d %s; want %d", shop, s.status, s.refusal, want)
	}
	return s
}

func (h *testHub) dial(shop, path string, hello fleet.Hello) *server {
	h.t.Helper()
	own, err := keyFor(shop).Certificate()
	must(h.t, err)
	conn, err := tls.Dial("tcp", h.address, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{own}})
	must(h.t, err)
	s := &server{Conn: conn, t: h.t, lines: make(chan []byte, 16), closed: make(chan struct{})}
	h.t.Cleanup(func() { s.Close() })
	text, _ := json.Marshal(hello)
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: hub\r\nConnection: Upgrade\r\nUpgrade: cairn-tunnel\r\n%s: %s\r\n\r\n", path, fleet.HelloHeader, text)
	answer, err := http.ReadResponse(bufio.NewReader(iotest.OneByteReader(conn)), nil)
	must(h.t, err)
	if s.status = answer.StatusCode; s.status != http.StatusSwitchingProtocols {
		text, _ := io.ReadAll(answer.Body)
		s.refusal = string(text)
		return s
	}
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	go (&http.Server{Handler: s, Protocols: protocols}).Serve(s)
	return s
}

func (s *server) Addr() net.Addr { return s.LocalAddr() }

func (s *server) Accept() (net.Conn, error) {
	if !s.accepted {
		s.accepted = true
		return s, nil
	}
	<-s.closed
	return nil, net.ErrClosed
}

func (s *server) Close() error {
	s.once.Do(func() { close(s.closed) })
	return s.Conn.Close()
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case fleet.StandingPath:
		var standing fleet.Standing
		if json.NewDecoder(r.Body).Decode(&standing) == nil {
			s.standing.Store(&standing)
		}
		w.WriteHeader(http.StatusNoContent)
	case fleet.BundlePath:
		var signed bundle.Signed
		if json.NewDecoder(r.Body).Decode(&signed) == nil {
			s.bundle.Store(&signed)
		}
		w.WriteHeader(fleet.StatusSendParts)
	case fleet.ReportsPath:
		for http.NewResponseController(w).Flush() == nil {
			select {
			case line := <-s.lines:
				w.Write(line)
			case <-r.Context().Done():
				return
			}
		}
	default:
		w.WriteHeader(http.StatusTeapot)
	}
}

func (s *server) report(r fleet.Report) {
	text, _ := json.Marshal(r)
	s.lines <- append(text, '\n')
}

func (s *server) isNamed(name string) {
	s.t.Helper()
	eventually(s.t, "the site's name is "+name, func() bool { got := s.standing.Load(); return got != nil && got.Name == name })
}

func (s *server) ended() bool {
	select {
	case <-s.closed:
		return true
	default:
		return false
	}
}

func (s *server) ends() {
	s.t.Helper()
	eventually(s.t, "the link ends", s.ended)
}
