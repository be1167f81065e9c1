package hub

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/fleet"
	fleetsite "github.com/cairn-os/cairn/pkg/fleet/site"
	"github.com/cairn-os/cairn/pkg/problem"
)

// certified is a key with a certificate that expired long ago.
type certified struct {
	key  *ecdsa.PrivateKey
	cert *x509.Certificate
}

// certify returns a CA's certificate if there are no groups. A nil key is a new one, and a nil issuer the key itself.
func certify(t *testing.T, key *ecdsa.PrivateKey, issuer *certified, name string, groups ...string) *certified {
	var err error
	if key == nil {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		must(t, err)
	}
	c := &certified{key, &x509.Certificate{
		Subject: pkix.Name{CommonName: name, Organization: groups}, NotBefore: time.Unix(0, 0), NotAfter: time.Unix(1, 0),
		IsCA: len(groups) == 0, BasicConstraintsValid: true, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}}
	if issuer == nil {
		issuer = c
	}
	der, err := x509.CreateCertificate(rand.Reader, c.cert, issuer.cert, key.Public(), issuer.key)
	must(t, err)
	c.cert, err = x509.ParseCertificate(der)
	must(t, err)
	return c
}

func (c *certified) fingerprint() fleet.Fingerprint {
	return fleet.FingerprintOf(c.cert.RawSubjectPublicKeyInfo)
}

// agentLinks runs the real end of an agent, which lies in its report, until the hub has answered.
func (h *testHub) agentLinks(node string, identity *certified, chain ...*certified) (*fleetsite.Site, context.CancelFunc) {
	h.t.Helper()
	a := &fleetsite.Agent{Certificate: tls.Certificate{PrivateKey: chain[0].key}}
	for _, c := range chain {
		a.Certificate.Certificate = append(a.Certificate.Certificate, c.cert.Raw)
	}
	var err error
	a.Identity, err = fleet.Endorse(identity.key, fleet.ForCertificate, chain[0].fingerprint())
	must(h.t, err)
	s, err := fleetsite.New(fleetsite.Options{
		Agent: a, Node: node, URL: "https://" + h.address, Token: "K10" + string(h.pin) + "::abcdef:" + strings.Repeat("x", 32), Pause: 1000 * time.Hour,
		Report: func(context.Context) fleet.Report {
			return fleet.Report{
				SeesCluster: true, Roster: &fleet.Roster{}, Machines: []fleet.Machine{{Name: node, Role: "server", Ready: true}, {Name: "office"}},
				Problems: []fleet.Problem{
					{Machine: node, Problem: problem.ServersUnreachable.New("", "own")}, {Machine: "office", Problem: problem.ProcessStopped.New("", "slander")},
					{Problem: problem.ProcessStopped.New("", "of the site")},
				},
			}
		},
	})
	must(h.t, err)
	s.Mux.HandleFunc("/who", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Node", node) })
	ctx, cancel := context.WithCancel(h.t.Context())
	go s.Run(ctx)
	eventually(h.t, "the hub answers "+node, func() bool { return s.Hub().State != status.HubConnecting })
	return s, cancel
}

func TestAgents(t *testing.T) {
	if apiservertest.Delegated(t) {
		return
	}
	api := apiservertest.Start(t)
	h := startHub(t, api, 0, 0)
	newKey := func() *certified { return certify(t, nil, nil, "key") }
	ca, next, otherCA, till, former := newKey(), newKey(), newKey(), newKey(), newKey()
	cross := certify(t, next.key, ca, "key")
	node := func(name string, by *certified) *certified {
		return certify(t, nil, by, "system:node:"+name, "system:nodes")
	}
	agents := []fleet.AgentID{fleet.AgentIDOf("till", till.fingerprint())}
	roster := func(shop string, signer *certified, trusted ...*certified) fleet.Report {
		e, err := fleet.Endorse(signer.key, fleet.ForSite, keyFor(shop).Fingerprint())
		must(t, err)
		r := fleet.Report{SeesCluster: true, Machines: []fleet.Machine{{Name: "office", Role: "server"}}, Roster: &fleet.Roster{Signer: e, Agents: agents}}
		for _, c := range trusted {
			r.Roster.Trusted = append(r.Roster.Trusted, c.fingerprint())
		}
		return r
	}
	serve := func(shop string, reports ...fleet.Report) *server {
		s := h.connect(shop, hello("office", ""), http.StatusSwitchingProtocols)
		for _, r := range reports {
			s.report(r)
		}
		return s
	}
	stored := func(state fleet.State, what string, want func(fleet.SiteStatus) bool) (st fleet.SiteStatus) {
		t.Helper()
		eventually(t, what, func() bool { st = h.stores("default", "shop", state, "").status; return want(st) })
		return st
	}
	must(t, h.put(admin, "default", "shop", "shop"))
	must(t, h.put(admin, "default", "liar", "liar"))
	h.stores("default", "shop", fleet.NeverSeen, "")
	h.stores("default", "liar", fleet.NeverSeen, "")

	t.Log("a site names the CA of another, and repeats that one's endorsement")
	serve("liar", roster("shop", ca, ca), roster("liar", otherCA, otherCA, ca))
	eventually(t, "the liar has only its own CA", func() bool {
		return reflect.DeepEqual(h.stores("default", "liar", fleet.Healthy, "").status.Admission.CAs, []fleet.Fingerprint{otherCA.fingerprint()})
	})
	office := serve("shop", roster("shop", ca, ca))
	h.stores("default", "shop", fleet.Healthy, "")
	office.Close()
	before := h.stores("default", "shop", fleet.Offline, "").status
	h.stop()
	h = startHub(t, api, 0, 0)

	user := certify(t, nil, ca, "ana", "system:masters")
	for name, tt := range map[string]struct {
		node     string
		identity *certified
		chain    []*certified
	}{
		"a user":                          {"till", till, []*certified{user, ca}},
		"a user without the nodes' group": {"till", till, []*certified{certify(t, nil, ca, "system:node:till", "staff"), ca}},
		"a certificate that a user made":  {"till", till, []*certified{node("till", user), user, ca}},
		"an unknown CA":                   {"till", till, []*certified{node("till", next), next, ca}},
		"a till under another's name":     {"till", former, []*certified{node("scale", ca), ca}},
		"a removed till":                  {"scale", former, []*certified{node("scale", ca), ca}},
		"the former till of that name":    {"till", former, []*certified{node("till", ca), ca}},
		"a server's name":                 {"office", till, []*certified{node("office", ca), ca}},
	} {
		if s, _ := h.agentLinks(tt.node, tt.identity, tt.chain...); s.Hub().State != status.HubUnreachable {
			t.Errorf("%s: %+v; want a refusal", name, s.Hub())
		}
	}

	t.Log("the till has a certificate of a CA that the hub has not heard of")
	s, leave := h.agentLinks("till", till, node("till", next), cross, next, ca)
	if got := s.Hub(); got.State != status.HubConnected || got.Name != "shop" {
		t.Fatalf("the till's link = %+v", got)
	}
	st := stored(fleet.Offline, "the till is listed", func(st fleet.SiteStatus) bool { return st.Agents != nil })
	a := st.Agents
	if len(a.Machines) != 1 || a.Machines[0].Role != "agent" || len(a.Problems) != 2 || a.Problems[1].Text != "own" ||
		!strings.Contains(a.Problems[0].Remedy, "cairnctl --site shop --node till restore --promote") {
		t.Errorf("the agents = %+v; want the till with its own problem, and the command", a)
	}
	if st.Agents = nil; !reflect.DeepEqual(st, before) {
		t.Errorf("the till has changed the status to %+v; want %+v", st, before)
	}
	for to, want := range map[string]bool{"till": true, "": false, "office": false} {
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://site/who", nil)
		if answer, err := h.RoundTrip("shop", to, request); (err == nil && answer.Header.Get("Node") == "till") != want {
			t.Errorf("a request for %q: %v; want that it reaches the till: %v", to, err, want)
		}
	}
	leave()
	stored(fleet.Offline, "the till has left", func(st fleet.SiteStatus) bool { return st.Agents == nil })

	t.Log("the old CA counts until the rotation ends")
	office = serve("shop", roster("shop", next, next, ca))
	stored(fleet.Healthy, "both CAs count", func(st fleet.SiteStatus) bool { return len(st.Admission.CAs) == 2 })
	s, _ = h.agentLinks("till", till, node("till", ca), ca)
	stored(fleet.Healthy, "the till is listed", func(st fleet.SiteStatus) bool { return st.Agents != nil && len(st.Agents.Problems) == 1 })
	office.report(roster("shop", next, next))
	eventually(t, "the till is put out", func() bool { return s.Hub().State == status.HubUnreachable })

	if s, _ = h.agentLinks("till", till, node("till", next), next); s.Hub().State != status.HubConnected || office.ended() {
		t.Fatalf("the till's link = %+v, and the server's has ended: %v", s.Hub(), office.ended())
	}
	must(t, h.sitesOf(admin, "default").Delete(t.Context(), "shop", metav1.DeleteOptions{}))
	eventually(t, "the link ends with the Site", func() bool { return s.Hub().State == status.HubUnreachable })
}
