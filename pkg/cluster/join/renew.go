package join

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/cluster/discovery"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Renewer gets certificates for an agent or a witness. The machine's identity is enough, without a token: its certificates
// may have expired long ago.
type Renewer struct {
	Machine
	Servers func() []string // host:port, asked in this order
}

// Renew asks the cluster for a certificate. An agent gets one to obtain its others with, valid for ten minutes. A witness
// gets its store's, which Renew also writes, together with today's servers. For both, Renew replaces the certificates of
// CAs that changed. A Refusal with CodeRemoved says that the node was removed from the cluster. The next Run of a
// Joiner then joins again.
func (r Renewer) Renew(ctx context.Context) (tls.Certificate, error) {
	r.Machine = r.Machine.withDefaults()
	a, key, err := r.ask(ctx)
	if err != nil {
		return tls.Certificate{}, err
	}
	return bootstrapCertificate(a, key)
}

// RenewStore renews a witness's certificate if it is due, and reports whether it did. The store rereads the file.
func (r Renewer) RenewStore(ctx context.Context) (renewed bool, err error) {
	r.Machine = r.Machine.withDefaults()
	if r.storeServes() {
		return false, nil
	}
	_, _, err = r.ask(ctx)
	return err == nil, err
}

// usualLife is the life of a certificate if the configuration names none.
const usualLife = 365 * 24 * time.Hour

// storeServes reports whether a witness's certificate is what the cluster would give it now, and has a third of its life
// left. One by a CA that is still trusted but does not sign any more must be replaced soon, so it does not serve.
func (m Machine) storeServes() bool {
	cas, err := cert.CertsFromFile(pki.CertFile(m.path(serverTLS), pki.StoreCA))
	if err != nil {
		return false
	}
	have, err := loadLeaf(pki.PairFile(m.path(serverTLS), pki.Store))
	if err != nil {
		return false
	}
	want, now := pki.StoreWitnessRequest(m.Node), m.clock()
	sameSubject := have.Subject.CommonName == want.User && slices.Equal(have.Subject.Organization, want.Groups)
	fits := sameSubject && slices.Equal(have.DNSNames, want.DNSNames) && slices.Equal(have.ExtKeyUsage, want.Usages)
	valid := !now.Before(have.NotBefore) && now.Before(have.NotAfter)
	if !pki.Current(cas, have) || !fits || !valid {
		return false
	}
	life := m.Life
	if life <= 0 {
		life = usualLife
	}
	life = min(life, have.NotAfter.Sub(have.NotBefore)) // the servers may be configured to give it a shorter one
	return have.NotAfter.Sub(now) >= life/3 || slices.ContainsFunc(cas, func(ca *x509.Certificate) bool {
		return have.CheckSignatureFrom(ca) == nil && !have.NotAfter.Before(ca.NotAfter) // a new one would not last longer
	})
}

// each calls ask with the cluster's servers until one succeeds. It stops at a Refusal, because all servers would answer the
// same. There are two exceptions: what shows another CA is no server of the cluster, and during a rollout the next server may speak
// other versions of the protocol.
func (r Renewer) each(ctx context.Context, ask func(s remote, roots []*x509.Certificate) error) error {
	roots, err := cert.CertsFromFile(pki.CertFile(r.path(nodeTLS), pki.ServerCA))
	if err != nil {
		return fmt.Errorf("the cluster's CA: %w", err)
	}
	servers := r.Servers()
	problems := []error{fmt.Errorf("no server of %v answers as it should", servers)}
	for address := range withDiscovered(ctx, servers) {
		err := ask(remote{address: address, clock: r.clock}, roots)
		code := refusalCode(err)
		clusterRefuses := code != "" && code != CodeCA && code != CodeVersion
		if err == nil || ctx.Err() != nil || clusterRefuses {
			return err
		}
		problems = append(problems, err)
	}
	return errors.Join(problems...)
}

// maxDiscovered is how many hosts of the local network one attempt asks. Each attempt picks anew.
const maxDiscovered = 8

// withDiscovered yields the known servers, and then some that the local network offers: a witness or a machine that was off for long
// may know only addresses from before a new router.
func withDiscovered(ctx context.Context, known []string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, address := range known {
			if !yield(address) {
				return
			}
		}
		found := slices.DeleteFunc(discovery.Find(ctx, layout.APIPort), func(a string) bool { return slices.Contains(known, a) })
		for _, address := range found[:min(len(found), maxDiscovered)] {
			if !yield(address) {
				return
			}
		}
	}
}

// ask sends a renewal request and writes what the answer brings.
func (r Renewer) ask(ctx context.Context) (a *answer, key *ecdsa.PrivateKey, err error) {
	identity, err := loadIdentity(r.identityFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, refuse(CodeIdentity, "this machine's identity is lost: it must join again, with cairn.server_url and cairn.token")
	}
	if err != nil {
		return nil, nil, err
	}
	key, csr, err := newRequest()
	if err != nil {
		return nil, nil, err
	}
	err = r.each(ctx, func(s remote, roots []*x509.Certificate) error {
		if a, err = r.askOne(ctx, s, roots, identity, csr); err != nil {
			return err
		}
		return r.take(a, key)
	})
	switch {
	case err == nil:
		err = remove(r.removedFile())
	case refusalCode(err) == CodeRemoved:
		err = errors.Join(err, r.markRemoved())
	}
	if err != nil {
		return nil, nil, fmt.Errorf("renew: %w", err)
	}
	return a, key, nil
}

// askOne sends the signed request to one server, which must show that it is one of the cluster.
func (r Renewer) askOne(ctx context.Context, s remote, roots []*x509.Certificate, identity *ecdsa.PrivateKey, csr []byte) (*answer, error) {
	public, err := publicDER(&identity.PublicKey)
	if err != nil {
		return nil, err
	}
	nonce, err := newSalt()
	if err != nil {
		return nil, err
	}
	holds := r.follows()
	body, err := json.Marshal(renewal{Node: r.Node, Identity: public, CSR: csr, Nonce: nonce, Time: r.clock(), CAs: holds})
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	m, err := sign(identity, labelRenew, nil, body)
	if err != nil {
		return nil, err
	}
	a := answer{from: s.address}
	if err := s.post(ctx, roots, RenewPath, signedRequest{versions: spoken(), Signed: m}, &a); err != nil {
		return nil, err
	}
	if err := checkAnswered(a.V); err != nil {
		return nil, err
	}
	if holds != "" && holds == a.cas() {
		a.recorded = holds
	}
	return &a, nil
}

// take checks an answer and writes its files. Each file is whole after a power cut, and the next renewal brings the others.
// A witness's certificate comes first: followed by the cross certificate, it fits the old CAs and the new ones.
func (r Renewer) take(a *answer, key *ecdsa.PrivateKey) error {
	if err := r.check(a, key); err != nil {
		return fmt.Errorf("the answer: %w", err)
	}
	if r.Role == membership.Witness {
		if err := r.installStore(a, key); err != nil {
			return err
		}
		if err := r.updateServers(a); err != nil {
			return err
		}
	}
	written, err := r.install(a)
	if len(written) > 0 {
		r.Log.Info("join: the cluster's CAs changed", "files", written)
	}
	return err
}

// updateServers saves today's servers in a witness's membership. Those that it joined by may all be gone when the next
// certificate is due.
func (r Renewer) updateServers(a *answer) error {
	m, err := membership.Load(r.membershipFile())
	if err != nil {
		return err
	}
	servers, peers := a.servers(), a.StorePeers
	if len(peers) == 0 {
		peers = m.StorePeers
	}
	if slices.Equal(servers, m.Servers) && slices.Equal(peers, m.StorePeers) {
		return nil
	}
	m.Servers, m.StorePeers = servers, peers
	return r.save(m)
}
