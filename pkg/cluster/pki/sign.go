package pki

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Request describes a certificate to sign.
type Request struct {
	User      string   // becomes the common name
	Groups    []string // become the organizations
	Units     []string // become the organizational units, which Kubernetes ignores
	Usages    []x509.ExtKeyUsage
	DNSNames  []string
	Addresses []netip.Addr
	Life      time.Duration    // 0 means 365 days; never longer than the CA's
	Floor     time.Time        // see Options
	Now       func() time.Time // nil: time.Now
}

func (r Request) template(issuer *x509.Certificate) *x509.Certificate {
	if r.Now == nil {
		r.Now = time.Now
	}
	if r.Life <= 0 {
		r.Life = leafLife
	}
	c := clock{r.Now, r.Floor}
	end := c.now().Add(r.Life)
	if end.After(issuer.NotAfter) {
		end = issuer.NotAfter
	}
	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: r.User, Organization: r.Groups, OrganizationalUnit: r.Units},
		NotBefore:             c.notBefore(),
		NotAfter:              end,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           r.Usages,
		BasicConstraintsValid: true,
		DNSNames:              unique(r.DNSNames),
		IPAddresses:           netIPs(r.Addresses),
	}
}

// SignerBackdate is how long before the signing the certificates of Kubernetes' own CSR signer begin; see
// PermissiveSigningPolicy of k8s.io/kubernetes/pkg/controller/certificates.
const SignerBackdate = 5 * time.Minute

// SignedLife returns how long a certificate of that signer is valid from its signing on.
func SignedLife(c *x509.Certificate) time.Duration {
	all := c.NotAfter.Sub(c.NotBefore)
	if all > SignerBackdate {
		return all - SignerBackdate
	}
	return all
}

// Sign makes a certificate for a public key, as r describes it, with the CA's pair in dir. It returns PEM, followed by
// the CA's cross certificate if there is one, so that machines accept it that do not know the CA yet.
func Sign(dir, ca string, public crypto.PublicKey, r Request) ([]byte, error) {
	if r.User == "" || len(r.Usages) == 0 {
		return nil, fmt.Errorf("sign with %s: a certificate needs a user and a usage", ca)
	}
	issuer, err := loadIssuer(dir, ca)
	if err != nil {
		return nil, fmt.Errorf("sign with %s: %w", ca, err)
	}
	template := r.template(issuer.cert)
	if !template.NotBefore.Before(template.NotAfter) {
		return nil, fmt.Errorf("sign with %s: it ended at %v", ca, issuer.cert.NotAfter)
	}
	c, err := issue(template, issuer, public)
	if err != nil {
		return nil, fmt.Errorf("sign with %s for %s: %w", ca, r.User, err)
	}
	return encodeCerts(append([]*x509.Certificate{c}, issuer.chain...)), nil
}

// SignRequest is Sign for the key of a certificate request, whose signature shows that the sender has the private key. It
// ignores the names in the request.
func SignRequest(dir, ca string, csr *x509.CertificateRequest, r Request) ([]byte, error) {
	if csr == nil {
		return nil, errors.New("sign: no certificate request")
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, fmt.Errorf("sign with %s for %s: the request: %w", ca, r.User, err)
	}
	return Sign(dir, ca, csr.PublicKey, r)
}

// unique returns names sorted, each once.
func unique(names []string) []string {
	names = slices.Clone(names)
	slices.Sort(names)
	return slices.Compact(names)
}

// netIPs returns addresses sorted, each once, as certificates hold them.
func netIPs(addresses []netip.Addr) []net.IP {
	sorted := make([]netip.Addr, 0, len(addresses))
	for _, a := range addresses {
		sorted = append(sorted, a.Unmap().WithZone(""))
	}
	slices.SortFunc(sorted, netip.Addr.Compare)
	var ips []net.IP
	for _, a := range slices.Compact(sorted) {
		ips = append(ips, a.AsSlice())
	}
	return ips
}
