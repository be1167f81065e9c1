package join

import (
	"context"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

// join makes the machine a member of the cluster that the configuration names.
func (j Joiner) join(ctx context.Context) error {
	r, err := newRemote(j.ServerURL, j.clock)
	if err != nil {
		return err
	}
	t, err := token.Parse(j.Token)
	if err != nil {
		return refuse(CodeConfig, "cairn.token: %v", err)
	}
	identity, err := j.ensureIdentity()
	if err != nil {
		return err
	}
	j.Status("joining " + r.address)
	ca, err := r.ca(ctx, t)
	if err != nil {
		return err
	}
	if t.Plain() {
		j.Log.Warn("join: cairn.token is a plain secret, so this machine cannot check that the server is the right one; \"cairnctl token\" prints a token that can",
			"ca", token.Pin(ca.Raw))
	}
	key, csr, err := newRequest()
	if err != nil {
		return err
	}
	a, err := j.ask(ctx, r, ca, t, identity, csr)
	if err != nil {
		return err
	}
	return j.enter(ctx, a, key)
}

// ask sends a join request to the server with that CA. The identity signs it, and the token seals it.
func (j Joiner) ask(ctx context.Context, r remote, ca *x509.Certificate, t token.Token, identity *ecdsa.PrivateKey, csr []byte) (*answer, error) {
	hash := sha256.Sum256(ca.Raw)
	master, err := j.stretch.master(t.ID, t.Secret, hash)
	if err != nil {
		return nil, err
	}
	salt, err := newSalt()
	if err != nil {
		return nil, err
	}
	seal := sealer{master: master, salt: salt, label: labelRequest, ca: hash, id: t.ID}
	public, err := publicDER(&identity.PublicKey)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(request{
		Role: j.Role, Node: j.Node, Version: j.Version, Identity: public, CSR: csr, Settings: j.Settings, Addresses: j.Addresses, Time: j.clock(),
	})
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	m, err := sign(identity, labelJoin, joinContext(seal), body)
	if err != nil {
		return nil, err
	}
	plain, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	return r.exchange(ctx, ca, seal, plain)
}

// enter writes the files of an answer. It checks all of them first, and writes the membership last: if the power is cut in
// between, the next attempt overwrites what is there.
func (j Joiner) enter(ctx context.Context, a *answer, key *ecdsa.PrivateKey) error {
	m := &membership.Membership{Role: j.Role, Node: j.Node, Servers: a.servers(), StorePeers: a.StorePeers, Settings: a.Settings}
	if j.Role == membership.Agent && a.TokenRole == membership.Server {
		m.ServerToken = token.Mark(j.Token)
		j.Log.Warn("join: this agent's cairn.token admits servers as well, which get every key of the cluster: replace it by the token of " +
			"\"cairnctl token create\", or by cairn.agent_token of the first server")
	}
	if err := errors.Join(m.Validate(), j.check(a, key)); err != nil {
		return fmt.Errorf("the answer of %s: %w", a.from, err)
	}
	if err := j.write(j.joiningFile(), []byte(j.ServerURL+"\n"), 0o600); err != nil {
		return fmt.Errorf("save which cluster this machine joins: %w", err)
	}
	if _, err := j.install(a); err != nil {
		return err
	}
	if err := j.ensureOwn(ctx, m, a, key); err != nil {
		return err
	}
	if err := j.save(m); err != nil {
		return err
	}
	if err := remove(j.removedFile()); err != nil { // after a cut before this, the next start asks a server once
		return err
	}
	j.Log.Info("join: joined", "role", j.Role, "node", j.Node, "server", a.from)
	j.Status("joined the cluster of " + a.from)
	return nil
}

// ensureOwn writes or obtains the certificates of which the machine has the keys.
func (j Joiner) ensureOwn(ctx context.Context, m *membership.Membership, a *answer, key *ecdsa.PrivateKey) error {
	if j.Role == membership.Agent {
		bootstrap, err := bootstrapCertificate(a, key)
		if err != nil {
			return err
		}
		if err := j.dropNode(); err != nil {
			return err
		}
		return j.obtainNode(ctx, bootstrap, m)
	}
	if err := j.installStore(a, key); err != nil || j.Role == membership.Witness {
		return err
	}
	return j.ensurePKI(m)
}

// obtainNode gets an agent's certificates and checks that they are there.
func (j Joiner) obtainNode(ctx context.Context, bootstrap tls.Certificate, m *membership.Membership) error {
	if j.ObtainNode == nil {
		return errors.New("obtain the node's certificates: Joiner.ObtainNode is not set")
	}
	j.Status("waiting for the cluster to sign this node's certificates")
	err := j.ObtainNode(ctx, bootstrap, m.Servers, m.Settings)
	for _, name := range ownFiles(membership.Agent) {
		if err == nil {
			_, err = loadLeaf(j.path(name))
		}
	}
	if err != nil {
		return fmt.Errorf("obtain the node's certificates: %w", err)
	}
	return nil
}

// servers returns the cluster's servers. The one that answered comes first, because the machine can reach it.
func (a *answer) servers() []string {
	others := slices.DeleteFunc(slices.Clone(a.Servers), func(s string) bool { return s == a.from })
	return append([]string{a.from}, others...)
}
