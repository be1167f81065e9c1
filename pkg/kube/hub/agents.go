package hub

import (
	"crypto/x509"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

// maxAgentProblems bounds the problems of one agent, so that it hides none of another.
const maxAgentProblems = 3

// claim is what an agent has proved in its handshake.
type claim struct {
	id      fleet.AgentID
	issuers []fleet.Fingerprint // the keys that vouch for its certificate
}

// agent is what a site knows of an agent that has connected. Agents share nothing with the servers' links or with each other.
type agent struct {
	arrivals *rate.Limiter
	link     *link         // nil while it has none
	report   *fleet.Report // nil until that link has reported
}

// claimOf checks that chain begins with the certificate of node, and that a machine has endorsed its key. No date counts: only a
// server could renew the certificate, and the site's list of its agents does the job of an expiry.
func claimOf(chain []*x509.Certificate, node string, identity fleet.Endorsement) (*claim, error) {
	if len(chain) == 0 || len(chain) > fleet.MaxChain {
		return nil, refuse(http.StatusBadRequest, "an agent must show 1 to %d certificates", fleet.MaxChain)
	}
	leaf := chain[0]
	isNode := leaf.Subject.CommonName == pki.NodeUser(node) && slices.Contains(leaf.Subject.Organization, pki.NodeGroup)
	if !isNode || !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageClientAuth) {
		return nil, refuse(http.StatusBadRequest, "the certificate is not that of the node %s", node)
	}
	machine, ok := identity.Verify(fleet.ForCertificate, fleet.FingerprintOf(leaf.RawSubjectPublicKeyInfo))
	if !ok {
		return nil, refuse(http.StatusBadRequest, "no machine has endorsed the certificate")
	}
	signersOf := func(c *x509.Certificate) []*x509.Certificate {
		return slices.DeleteFunc(slices.Clone(chain[1:]), func(ca *x509.Certificate) bool { return ca == c || c.CheckSignatureFrom(ca) != nil })
	}
	c := &claim{id: fleet.AgentIDOf(node, machine)}
	for _, issuer := range signersOf(leaf) {
		// The hub may not have heard of a new CA. Its predecessor has signed a cross certificate for it.
		for _, ca := range append(signersOf(issuer), issuer) {
			c.issuers = append(c.issuers, fleet.FingerprintOf(ca.RawSubjectPublicKeyInfo))
		}
	}
	return c, nil
}

func (c *claim) admittedBy(a fleet.Admission) bool {
	return slices.Contains(a.Agents, c.id) && slices.ContainsFunc(c.issuers, func(ca fleet.Fingerprint) bool { return slices.Contains(a.CAs, ca) })
}

// admitAgent gives the link of an agent to its Site. It never answers 403, which an agent would blame on its token.
func (h *Hub) admitAgent(k *link) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	var s *site
	for _, ca := range k.claim.issuers {
		for _, other := range h.byCA[ca] {
			if other == s || !k.claim.admittedBy(other.status.Admission) {
				continue
			}
			if s != nil {
				return refuse(http.StatusConflict, "two Sites have this agent and its CA; remove one of them")
			}
			s = other
		}
	}
	if s == nil {
		return refuse(http.StatusNotFound, "no approved site has named this machine as its agent")
	}
	a := s.agents[k.claim.id]
	if a == nil {
		a = &agent{arrivals: rate.NewLimiter(rate.Every(15*time.Second), 5)}
		s.agents[k.claim.id] = a
	}
	if !a.arrivals.Allow() {
		return refuse(http.StatusTooManyRequests, "this agent connects too often")
	}
	if a.link != nil {
		a.link.end(errors.New("its agent has connected again"))
	}
	a.link = k
	k.join(s)
	return nil
}

// admissionAfter returns what counts after a server with the site's key has sent r. Only a CA that has endorsed that key gets in, so
// a site gains nothing by naming the CA of another.
func admissionAfter(was fleet.Admission, r fleet.Roster, signer fleet.Fingerprint) (a fleet.Admission) {
	for _, ca := range r.Trusted[:min(len(r.Trusted), fleet.MaxCAs)] {
		if ca == signer || slices.Contains(was.CAs, ca) {
			a.CAs = append(a.CAs, ca)
		}
	}
	for _, id := range r.Agents[:min(len(r.Agents), fleet.MaxAgents)] {
		if len(id) == fleet.AgentIDLength && strings.Trim(string(id), "0123456789abcdef") == "" {
			a.Agents = append(a.Agents, id)
		}
	}
	slices.Sort(a.CAs)
	slices.Sort(a.Agents)
	return fleet.Admission{CAs: slices.Compact(a.CAs), Agents: slices.Compact(a.Agents)}
}

// recordRoster takes the Roster in a server's report.
func (h *Hub) recordRoster(k *link, r fleet.Roster) {
	signer, ok := r.Signer.Verify(fleet.ForSite, k.key)
	h.mu.Lock()
	defer h.mu.Unlock()
	if s := k.site; ok && s.links[k.node] == k {
		h.setAdmission(s, admissionAfter(s.status.Admission, r, signer))
	}
}

// setAdmission ends the links of the agents that a does not admit.
func (h *Hub) setAdmission(s *site, a fleet.Admission) {
	for _, ca := range s.status.Admission.CAs {
		if h.byCA[ca] = slices.DeleteFunc(h.byCA[ca], func(other *site) bool { return other == s }); len(h.byCA[ca]) == 0 {
			delete(h.byCA, ca)
		}
	}
	s.status.Admission = a
	for _, ca := range a.CAs {
		h.byCA[ca] = append(h.byCA[ca], s)
	}
	maps.DeleteFunc(s.agents, func(id fleet.AgentID, known *agent) bool {
		if known.link == nil {
			return !slices.Contains(a.Agents, id)
		}
		out := !known.link.claim.admittedBy(a)
		if out {
			known.link.end(errors.New("its site does not name it any more"))
		}
		return out
	})
}

// recordAgent takes a clean report of an agent, or nil for the end of its link.
func (h *Hub) recordAgent(k *link, r *fleet.Report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	a := k.site.agents[k.claim.id]
	if a == nil || a.link != k { // it was replaced or put out, or its Site is gone
		return
	}
	if r == nil {
		a.link, a.report = nil, nil
	} else {
		a.report = new(ownPart(k.node, *r))
	}
	h.refresh(k.site, time.Now())
}

// ownPart returns what an agent's report may say: something about that agent.
func ownPart(node string, r fleet.Report) fleet.Report {
	var m fleet.Machine
	if i := slices.IndexFunc(r.Machines, func(m fleet.Machine) bool { return m.Name == node }); i >= 0 {
		m = r.Machines[i]
	}
	own := fleet.Report{Machines: []fleet.Machine{{Name: node, Role: string(membership.Agent), Version: m.Version, MemoryBytes: m.MemoryBytes}}}
	for _, p := range r.Problems {
		switch {
		case p.Machine != node || p.Code == problem.NoServerConnected:
		case len(own.Problems) < maxAgentProblems:
			own.Problems = append(own.Problems, p)
		default:
			own.MoreProblems++
		}
	}
	return own
}

// agentClient returns the link of an agent, or nil.
func (s *site) agentClient(node string) *http.ClientConn {
	for _, a := range s.agents {
		if a.link != nil && a.link.node == node {
			return a.link.client
		}
	}
	return nil
}

// agentsReport sums up the connected agents in room bytes. It is nil without any.
func (s *site) agentsReport(room int) *fleet.Report {
	var reports []*fleet.Report
	for _, a := range s.agents {
		if a.report != nil {
			reports = append(reports, a.report)
		}
	}
	if len(reports) == 0 {
		return nil
	}
	slices.SortFunc(reports, func(a, b *fleet.Report) int { return strings.Compare(a.Machines[0].Name, b.Machines[0].Name) })
	var all fleet.Report
	for _, r := range reports {
		all.Machines, all.MoreProblems = append(all.Machines, r.Machines...), all.MoreProblems+r.MoreProblems
	}
	if s.status.State == fleet.Offline {
		all.Problems = append(all.Problems, s.noServer(all.Machines))
	}
	for turn := range maxAgentProblems {
		for _, r := range reports {
			if turn < len(r.Problems) {
				all.Problems = append(all.Problems, r.Problems[turn])
			}
		}
	}
	return new(fit(all, room))
}

// noServer returns the problem of an offline site with agents. It proposes the one with the most memory, as the servers last knew it: an
// agent must not talk itself into getting the site's keys.
func (s *site) noServer(agents []fleet.Machine) fleet.Problem {
	memory := map[string]int64{}
	for _, m := range s.status.Machines {
		memory[m.Name] = m.MemoryBytes
	}
	best := agents[0].Name
	for _, m := range agents {
		if memory[m.Name] > memory[best] {
			best = m.Name
		}
	}
	return fleet.Problem{Problem: problem.NoServerConnected.New("", "no server is connected; agents that are, and reach no server either: %d", len(agents)).
		WithRemedy("Have somebody switch the servers on. If they are dead, make an agent that is still in the shop the server: "+
			"`cairnctl --site %s --node %s restore --promote --yes`. Add --key-file if its cairn.backup has no passphrase.", s.id.name, best)}
}
