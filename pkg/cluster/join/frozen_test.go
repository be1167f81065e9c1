package join

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// recording is how the agent till joined a server of its own release with plainSecret, and then renewed.
type recording struct {
	Time        time.Time
	CA          string // the server's
	Join, Renew struct{ Request, Answer json.RawMessage }
}

func eachRecording(t *testing.T, test func(t *testing.T, r recording)) {
	for _, sample := range []string{"join/532d9e2/agent.json", "join/1.0/agent.json"} {
		t.Run(sample, func(t *testing.T) {
			var r recording
			frozen.Decode(t, sample, &r)
			test(t, r)
		})
	}
}

// sealer returns what sealed the request to join.
func (r recording) sealer(t *testing.T) sealer {
	t.Helper()
	cas, err := cert.ParseCertsPEM([]byte(r.CA))
	if err != nil {
		t.Fatal(err)
	}
	var e struct{ Salt []byte }
	if err := json.Unmarshal(r.Join.Request, &e); err != nil {
		t.Fatal(err)
	}
	s := sealer{salt: e.Salt, label: labelRequest, ca: sha256.Sum256(cas[0].Raw)}
	if s.master, err = new(stretcher).master("", plainSecret, s.ca); err != nil {
		t.Fatal(err)
	}
	return s
}

// serverFor returns a server of this release that trusts the CA of the recording too, and has its time.
func serverFor(t *testing.T, r recording) *cluster {
	t.Helper()
	c := newCluster(t)
	own, err := os.ReadFile(c.caFile())
	if err := errors.Join(err, os.WriteFile(c.caFile(), append(own, r.CA...), 0o600)); err != nil {
		t.Fatal(err)
	}
	c.server.Now = func() time.Time { return r.Time }
	return c
}

// answerTo gives body to the server, and reads its answer into v.
func (c *cluster) answerTo(path string, body []byte, status int, v any) {
	c.t.Helper()
	w := httptest.NewRecorder()
	c.server.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, bytes.NewReader(body)))
	if err := json.Unmarshal(w.Body.Bytes(), v); err != nil || w.Code != status {
		c.t.Fatalf("%s answers %d, %s; want %d", path, w.Code, w.Body, status)
	}
}

// answering returns a server with the cluster's certificate that gives the same answer to all, and shows each request to seen.
func (c *cluster) answering(status int, answer []byte, seen func(request []byte)) remote {
	s := c.serve(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request, _ := io.ReadAll(r.Body)
		seen(request)
		write(w, status, answer)
	}), c.keys().TLSDir)
	return remote{address: s.Listener.Addr().String(), clock: c.clock}
}

// joinAndRenewAt sends one server a request to join, and another one a request to renew.
func (c *cluster) joinAndRenewAt(join, renew remote, seal sealer) (joined, renewed *answer, joinErr, renewErr error) {
	c.t.Helper()
	roots, err1 := cert.CertsFromFile(c.caFile())
	identity, err2 := newKey()
	if err := errors.Join(err1, err2); err != nil {
		c.t.Fatal(err)
	}
	o, _ := c.machine(membership.Agent, "till", plainSecret)
	joined, joinErr = join.exchange(c.t.Context(), roots[0], seal, nil)
	renewed, renewErr = Renewer{Machine: o.withDefaults().Machine}.askOne(c.t.Context(), renew, roots, identity, nil)
	return joined, renewed, joinErr, renewErr
}

// wantAgentAnswer checks that a has what the agent till needs, in every release.
func wantAgentAnswer(t *testing.T, a *answer) {
	t.Helper()
	certs, err := cert.ParseCertsPEM(a.Certificate)
	if err != nil || certs[0].Subject.CommonName != BootstrapUserPrefix+"till" {
		t.Fatalf("the answer has no certificate for till: %v, %+v", err, a.Problem)
	}
	if a.Settings.Validate() != nil || !slices.Equal(a.Servers, []string{"192.0.2.1:6443", "192.0.2.2:6443"}) {
		t.Errorf("the answer has the settings %+v and the servers %v", a.Settings, a.Servers)
	}
	if got, want := slices.Sorted(maps.Keys(a.Files)), []string{"client-ca.crt", "kubelet-ca.crt", "server-ca.crt"}; !slices.Equal(got, want) {
		t.Errorf("the answer has the files %v; want %v", got, want)
	}
}

func TestFrozenAgentJoinsAndRenews(t *testing.T) {
	eachRecording(t, func(t *testing.T, r recording) {
		c := serverFor(t, r)
		var back reply
		c.answerTo(JoinPath, r.Join.Request, http.StatusOK, &back)
		if back.V != 1 {
			t.Errorf("the server replies in version %d; the agent takes only 1", back.V)
		}
		var joined, renewed answer
		plain, err := r.sealer(t).answering(back.Salt).open(back.Sealed)
		if err := errors.Join(err, json.Unmarshal(plain, &joined)); err != nil {
			t.Fatal(err)
		}
		wantAgentAnswer(t, &joined)
		c.answerTo(RenewPath, r.Renew.Request, http.StatusOK, &renewed)
		wantAgentAnswer(t, &renewed)
	})
}

func TestFrozenServerAnswers(t *testing.T) {
	eachRecording(t, func(t *testing.T, r recording) {
		c := newCluster(t)
		takes := func(request []byte) {
			var head struct{ V int }
			if err := json.Unmarshal(request, &head); err != nil || head.V != 1 {
				t.Errorf("the machine sends %s; the server takes only version 1", request)
			}
		}
		join, renew := c.answering(http.StatusOK, r.Join.Answer, takes), c.answering(http.StatusOK, r.Renew.Answer, takes)
		joined, renewed, joinErr, renewErr := c.joinAndRenewAt(join, renew, r.sealer(t))
		if joinErr != nil || renewErr != nil {
			t.Fatalf("join: %v; renewal: %v", joinErr, renewErr)
		}
		wantAgentAnswer(t, joined)
		wantAgentAnswer(t, renewed)
	})
}

// TestFrozenMessages covers the fields that are sealed or signed in the recordings.
func TestFrozenMessages(t *testing.T) {
	const sample = "join/1.0/messages.json"
	var got struct {
		Request request `json:"request"`
		Answer  answer  `json:"answer"`
		Renewal renewal `json:"renewal"`
	}
	frozen.Decode(t, sample, &got)
	if got.Request.Role != membership.Server || got.Answer.Problem.Code != codeClock || got.Renewal.CAs == "" {
		t.Errorf("the messages = %+v; want a server's request, a wrong clock, and a renewal with its CAs", got)
	}
	frozen.Same(t, sample, got)
}

// TestFrozenVersions covers the fields that name versions.
func TestFrozenVersions(t *testing.T) {
	const sample = "join/1.1/versions.json"
	var got struct {
		Request versions `json:"request"`
		Answer  struct {
			V int `json:"v"`
		} `json:"answer"`
	}
	frozen.Decode(t, sample, &got)
	if version, err := agree(got.Request, spoken()); err != nil || version != got.Answer.V {
		t.Errorf("agree(%v) = %d, %v; want %d", got.Request, version, err, got.Answer.V)
	}
	frozen.Same(t, sample, got)
}

func TestAgree(t *testing.T) {
	for _, tt := range []struct {
		machine, server versions
		want            int
		refusal         string
	}{
		{versions{1, 0}, versions{1, 1}, 1, ""},
		{versions{1, 0}, versions{1, 2}, 1, ""},
		{versions{1, 2}, versions{1, 1}, 1, ""},
		{versions{1, 3}, versions{2, 4}, 3, ""},
		{versions{2, 4}, versions{1, 3}, 3, ""},
		{versions{1, 0}, versions{2, 3}, 0, "the machine speaks version 1 of the join protocol, and the server versions 2 to 3: upgrade the machine"},
		{versions{2, 3}, versions{1, 1}, 0, "the machine speaks versions 2 to 3 of the join protocol, and the server version 1: upgrade the server"},
		{versions{}, versions{1, 1}, 0, "the machine speaks version 0 of the join protocol, and the server version 1: upgrade the machine"},
	} {
		got, err := agree(tt.machine, tt.server)
		refusal := ""
		if refusalCode(err) == CodeVersion {
			refusal = err.Error()
		}
		if got != tt.want || refusal != tt.refusal {
			t.Errorf("agree(%v, %v) = %d, %v; want %d, %q", tt.machine, tt.server, got, err, tt.want, tt.refusal)
		}
	}
}

func TestLaterMachine(t *testing.T) {
	var r recording
	frozen.Decode(t, "join/1.0/agent.json", &r)
	c := serverFor(t, r)
	for _, step := range []struct {
		path    string
		request []byte
	}{{JoinPath, r.Join.Request}, {RenewPath, r.Renew.Request}} {
		speaking := func(oldest, newest int) []byte {
			return bytes.Replace(step.request, []byte(`"v": 1`), fmt.Appendf(nil, `"v": %d, "newest": %d, "unknown": true`, oldest, newest), 1)
		}
		var back struct{ V int }
		c.answerTo(step.path, speaking(newestProtocol, newestProtocol+1), http.StatusOK, &back)
		if back.V != newestProtocol {
			t.Errorf("%s answers in version %d; want %d", step.path, back.V, newestProtocol)
		}
		var told problem
		c.answerTo(step.path, speaking(newestProtocol+1, newestProtocol+2), http.StatusBadRequest, &told)
		if told.Code != CodeVersion || !strings.HasSuffix(told.Text, "upgrade the server") {
			t.Errorf("%s answers %+v; want the advice to upgrade the server", step.path, told)
		}
	}
}

func TestAnswerOfLaterVersion(t *testing.T) {
	c := newCluster(t)
	later := c.answering(http.StatusOK, fmt.Appendf(nil, `{"v":%d}`, newestProtocol+1), func([]byte) {})
	_, _, joinErr, renewErr := c.joinAndRenewAt(later, later, sealer{master: []byte(plainSecret)})
	for _, err := range []error{joinErr, renewErr} {
		if refusalCode(err) != CodeVersion || !strings.HasSuffix(err.Error(), "upgrade the machine") {
			t.Errorf("the answer leads to %v; want the advice to upgrade the machine", err)
		}
	}
}

func TestRenewalAsksServerOfAnotherRelease(t *testing.T) {
	c := newCluster(t)
	o, _ := c.machine(membership.Agent, "till", plainSecret)
	mustRun(t, o)
	refusing := c.answering(http.StatusBadRequest, []byte(`{"code":"version","text":"upgrade the machine"}`), func([]byte) {})
	r := Renewer{Machine: o.Machine, Servers: func() []string { return []string{refusing.address, c.http.Listener.Addr().String()} }}
	if _, err := r.Renew(t.Context()); err != nil {
		t.Errorf("Renew = %v; want a certificate from the second server", err)
	}
}

func TestFrozenToken(t *testing.T) {
	var s corev1.Secret
	frozen.Decode(t, "data/2.0/token-secret.json", &s)
	created := time.Date(2027, 1, 7, 21, 44, 14, 0, time.UTC)
	want := tokenRecord{
		TokenInfo: TokenInfo{
			ID: "abcdef", Role: "agent", Node: "till", Description: "shop 17", Created: created, Expires: created.Add(346 * time.Second),
			Once: true, UsedBy: "till", UsedAt: created,
		},
		seed: []byte("SEED"), encrypted: []byte("ENCRYPTED"), usedBy: use{strings.Repeat("a", 64), "till", membership.Agent}, instead: "ghijkl",
	}
	if d := cmp.Diff(want, readToken(&s), cmp.AllowUnexported(tokenRecord{}, use{})); d != "" || s.Type != TokenType {
		t.Errorf("the Secret of type %s:\n%s", s.Type, d)
	}
}

func TestFrozenNodeRecord(t *testing.T) {
	const sample = "data/2.0/node-secret.json"
	var s corev1.Secret
	frozen.Decode(t, sample, &s)
	got, err := recordIn(&s)
	if err != nil {
		t.Fatal(err)
	}
	if got.Name != "till" || got.Identity != strings.Repeat("a", 64) || got.CAs != strings.Repeat("c", 64) || got.heard != "471" {
		t.Errorf("recordIn = %+v; want the record of till", got)
	}
	frozen.Same(t, sample, got.fill(nil))
	frozen.Same(t, "data/2.0/former-names.json", got.Former)
}

func TestFrozenSettings(t *testing.T) {
	var m corev1.ConfigMap
	frozen.Decode(t, "data/2.0/settings-configmap.json", &m)
	got, err := LoadSettings(t.Context(), fake.NewClientset(&m))
	if err != nil || got.Flannel != "vxlan" || got.PodCIDRs[0].String() != "10.42.0.0/16" || got.Datastore != membership.OwnStore {
		t.Errorf("LoadSettings = %+v, %v; want the defaults of 0.1.0", got, err)
	}
}
