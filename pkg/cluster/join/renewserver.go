package join

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// decodeRenewal reads a renewal request and returns it with the hash of the identity that signed it.
func decodeRenewal(data []byte) (q *renewal, identity string, err error) {
	var m signedRequest
	if err := json.Unmarshal(data, &m); err != nil {
		return nil, "", refuse(CodeRequest, "the request is not JSON as it should be: %v", err)
	}
	q = new(renewal)
	if q.agreed, err = agree(m.versions, spoken()); err != nil {
		return nil, "", err
	}
	if err := json.Unmarshal(m.Signed.Body, q); err != nil {
		return nil, "", refuse(CodeRequest, "the request cannot be read: %v", err)
	}
	identity, ok := m.Signed.verify(labelRenew, nil, q.Identity)
	if !ok {
		return nil, "", refuse(CodeRequest, "the machine does not show that it has the identity it names")
	}
	return q, identity, nil
}

// renew answers a renewal request. Nobody gains by repeating it: the certificate is for a key that only the machine has. The
// machine's clock does not matter, because it may have been off for a year.
func (s *Server) renew(ctx context.Context, from string, body []byte) (any, error) {
	q, identity, err := decodeRenewal(body)
	if err != nil {
		return nil, err
	}
	a, err := s.renewed(ctx, q, identity)
	if err != nil {
		return nil, fmt.Errorf("renewal of node %s: %w", logged(q.Node), err)
	}
	a.V = q.agreed
	s.Log.Info("join: renewed", "from", from, "node", logged(q.Node), "identity", identity, "clock", q.Time.UTC().Format(time.RFC3339))
	return a, nil
}

func (s *Server) renewed(ctx context.Context, q *renewal, identity string) (*answer, error) {
	removed := refuse(CodeRemoved, "the node %s was removed from the cluster: to let the machine join again, restart it with a new cairn.token; "+
		"otherwise return it to its factory state with \"cairnctl reset\"", logged(q.Node))
	if len(validation.IsDNS1123Subdomain(q.Node)) > 0 || len(q.Node) > maxName {
		return nil, removed // no such node was ever admitted
	}
	have, err := getRecord(ctx, s.Client, q.Node)
	switch {
	case err != nil:
		return nil, err
	case have == nil:
		return nil, removed
	case !sameText(have.Identity, identity):
		return nil, refuse(CodeIdentity, "the name %s belongs to another machine of the cluster now: choose another hostname, and let this machine join with a token", q.Node)
	case have.Role != membership.Agent && have.Role != membership.Witness:
		return nil, refuse(CodeRole, "%s is a %s, which signs its certificates itself", q.Node, have.Role)
	}
	settings, err := LoadSettings(ctx, s.Client)
	if err != nil {
		return nil, err
	}
	a, err := s.material(ctx, have.Role, q.Node, q.CSR, settings)
	if err != nil {
		return nil, err
	}
	return a, s.recordCAs(ctx, q, a)
}

// recordCAs records that the machine has the CAs that this answer brings. If it names others, the request is
// old, or somebody repeats it.
func (s *Server) recordCAs(ctx context.Context, q *renewal, a *answer) error {
	if q.CAs == "" || !sameText(q.CAs, a.cas()) {
		return nil
	}
	return SetCAs(ctx, s.Client, q.Node, q.CAs)
}
