package split

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// Path is where an API server's port describes the server to anybody, as an Answer.
const Path = "/cairn/v1/server"

const (
	// askTimeout is how long a server on the same network may take.
	askTimeout = 4 * time.Second
	maxAnswer  = 64 << 10
)

// Answer describes a server.
type Answer struct {
	Node     string `json:"node"`
	Identity string `json:"identity"` // the hash of its public key
	// Serves says that its store has a quorum.
	Serves bool `json:"serves"`
	// Predecessors are the identities of the servers that it has replaced.
	Predecessors []string `json:"predecessors,omitempty"`
}

// errStranger says that a server belongs to another cluster.
var errStranger = errors.New("its certificate is not of this cluster")

// TLSConfig accepts the API servers whose certificates one of cas has signed. It ignores the clock: a board that is blank, or was off for
// days, has no right time.
func TLSConfig(cas ...*x509.Certificate) *tls.Config {
	return &tls.Config{
		InsecureSkipVerify: true, // VerifyConnection does it
		VerifyConnection: func(s tls.ConnectionState) error {
			for _, ca := range cas {
				if signedBy(ca, s.PeerCertificates) {
					return nil
				}
			}
			return errStranger
		},
	}
}

func signedBy(ca *x509.Certificate, chain []*x509.Certificate) bool {
	o := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: ca.NotBefore}
	o.Roots.AddCert(ca)
	for _, c := range chain {
		o.Intermediates.AddCert(c)
		if c.NotBefore.After(o.CurrentTime) {
			o.CurrentTime = c.NotBefore
		}
	}
	_, err := chain[0].Verify(o)
	return err == nil
}

// ask returns the Answer of the server at address, host:port.
func ask(ctx context.Context, cas []*x509.Certificate, address string) (a Answer, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+Path, nil)
	if err != nil {
		return a, err
	}
	client := http.Client{Timeout: askTimeout, Transport: &http.Transport{TLSClientConfig: TLSConfig(cas...), DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return a, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return a, fmt.Errorf("%s answers %s", address, response.Status)
	}
	err = json.NewDecoder(io.LimitReader(response.Body, maxAnswer)).Decode(&a)
	return a, err
}
