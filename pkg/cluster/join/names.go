package join

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
)

// maxName leaves room for NodePrefix.
const maxName = 240

// checkNodeName refuses names that no node can have, and names that could be taken for something else: certificates, the
// apiserver and the tunnels use a node's name beside its addresses.
func checkNodeName(name string) error {
	if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 || len(name) > maxName {
		return refuse(CodeName, "%q cannot be the name of a node: choose a hostname of at most 63 of a-z, 0-9 and dashes", logged(name))
	}
	if _, err := netip.ParseAddr(name); err == nil {
		return refuse(CodeName, "%q cannot be the name of a node, because it is an address: choose a hostname with a letter in it", name)
	}
	own := func(n string) bool { return name == n || strings.HasPrefix(name, n+".") }
	ofMachine := own("localhost") || strings.HasSuffix(name, ".localhost")
	ofService := own(serverName) || strings.HasSuffix(name, ".svc") || strings.Contains(name, ".svc.")
	if ofMachine || ofService {
		return refuse(CodeName, "%q cannot be the name of a node, because the machine itself or a Service has it: choose another hostname", logged(name))
	}
	return nil
}

// claim is a machine's request for a name.
type claim struct {
	record
	tokenRole string
	now       time.Time
}

// decide returns a Refusal if the machine cannot have the name. have is the machine that has it, nil for none.
func (c claim) decide(have *record, h heard) error {
	if have != nil && have.Role != membership.Agent {
		if c.tokenRole == string(membership.Agent) {
			return refuse(CodeRole, "%s is the name of a %s, which a token for agents cannot take: "+
				"choose another hostname, or use a token for servers", c.Name, have.Role)
		}
		if have.Role != c.Role {
			return refuse(CodeRole, "%s is a %s of this cluster and cannot join as %s: remove it first (%s) and create a new token, or choose another hostname",
				c.Name, have.Role, c.Role, removal(have.NodeRecord))
		}
	}
	if have != nil && have.Identity == c.Identity {
		return nil
	}
	switch h.state(have, c.now) {
	case alive:
		return refuse(CodeName, "two nodes with one name: %s is alive in this cluster on another machine. "+
			"Choose another hostname; if this machine was wiped, it gets the name after the old node was silent for a minute", c.Name)
	case starting:
		return refuse(CodeName, "two nodes with one name: another machine joined as %s at %s and may still be starting. "+
			"Choose another hostname; if it was this machine, it gets the name within %v", c.Name, stamp(have.Joined), settling)
	}
	return nil
}

// removal returns the command that removes a node.
func removal(r NodeRecord) string {
	if r.Role == membership.Witness {
		return "cairnctl store remove " + r.Name
	}
	return "kubectl delete node " + r.Name
}

// take gives the name to the machine, unless another one has it or gets it at the same moment.
func (s *Server) take(ctx context.Context, c claim) error {
	return change(ctx, s.Client, NodePrefix+c.Name, func(old *corev1.Secret) (*corev1.Secret, error) {
		have, err := recordIn(old)
		if err != nil {
			return nil, err
		}
		h, err := s.decide(ctx, c, have)
		if err != nil {
			return nil, err
		}
		r := c.record
		if r.Former, err = formerNames(ctx, s.Client, r, nil); err != nil {
			return nil, err
		}
		r = r.keep(have)
		r.heard = h.sign
		return r.fill(old), nil
	})
}

// decide is claim.decide with what the server knows of the name's node now.
func (s *Server) decide(ctx context.Context, c claim, have *record) (heard, error) {
	h, err := s.hear(ctx, c.Name, have)
	if err == nil {
		err = c.decide(have, h)
	}
	return h, err
}

// checkAddresses refuses an address of another node that is not dead, because the pod network could not tell the two apart.
// Only addresses that a server checked count: an agent could claim any. A machine may keep its address under a new name.
func (s *Server) checkAddresses(ctx context.Context, c claim, own []netip.Addr) error {
	if len(own) == 0 {
		return nil
	}
	records, err := listRecords(ctx, s.Client)
	if err != nil {
		return err
	}
	for i := range records {
		have := &records[i]
		at := slices.IndexFunc(have.Addresses, func(a netip.Addr) bool { return slices.Contains(own, a.Unmap()) })
		if have.Name == c.Name || have.Identity == c.Identity || at < 0 {
			continue
		}
		h, err := s.hear(ctx, have.Name, have)
		if err != nil {
			return err
		}
		if h.state(have, c.now) != dead {
			return refuse(CodeAddress, "the address %v is already taken: node %s has it. Give one of the two another address, or delete that node if its machine is gone for good",
				have.Addresses[at], have.Name)
		}
	}
	return nil
}

// nodeAddresses returns the addresses that a machine's node will have: the first of each family that the pod network has. A
// machine that lacks one reports that itself.
func nodeAddresses(all []netip.Addr, s membership.Settings) []netip.Addr {
	var plain, own []netip.Addr
	for _, a := range all {
		plain = append(plain, a.Unmap().WithZone(""))
	}
	for _, p := range s.PodCIDRs {
		if found, err := nodeaddress.Choose(plain, []netip.Prefix{p}); err == nil {
			own = append(own, found...)
		}
	}
	return own
}
