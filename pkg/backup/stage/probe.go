package stage

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"time"

	"github.com/cairn-os/cairn/pkg/layout"
)

// probeTimeout is how long a server on the same network may take for a TLS handshake.
const probeTimeout = 4 * time.Second

// Probe returns nil if an API server with a certificate of ca answers at host. It sends no request.
func Probe(ctx context.Context, ca *x509.Certificate, host string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	dialer := tls.Dialer{Config: &tls.Config{
		InsecureSkipVerify: true, // VerifyConnection does it, without the clock: a blank board has no right time
		VerifyConnection:   func(s tls.ConnectionState) error { return signedBy(ca, s.PeerCertificates) },
	}}
	conn, err := dialer.DialContext(ctx, "tcp", layout.Address(host, layout.APIPort))
	if err != nil {
		return err
	}
	return conn.Close()
}

func signedBy(ca *x509.Certificate, chain []*x509.Certificate) error {
	o := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: ca.NotBefore}
	o.Roots.AddCert(ca)
	for _, c := range chain {
		o.Intermediates.AddCert(c)
		if c.NotBefore.After(o.CurrentTime) {
			o.CurrentTime = c.NotBefore
		}
	}
	_, err := chain[0].Verify(o)
	return err
}
