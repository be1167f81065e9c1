package site

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/layout"
)

// The names of these files are those of the packages pki and join, which link Kubernetes.
const identityFile, nodePair, caPair, caBundle = "identity.pem", "kubelet-client.pem", "client-ca.pem", "client-ca.crt"

// Agent is what an agent shows the hub in the place of the site's key.
type Agent struct {
	Certificate tls.Certificate   // its node certificate, followed by those of the CAs
	Identity    fleet.Endorsement // of that certificate's key, by the machine's own
}

// LoadAgent reads the credentials of the agent whose files are below root.
func LoadAgent(root string) (*Agent, error) {
	path := filepath.Join(root, layout.AgentTLSDir, nodePair)
	pair, err := tls.LoadX509KeyPair(path, path)
	if err != nil {
		return nil, fmt.Errorf("the node certificate: %w", err)
	}
	cas, err := readCertificates(filepath.Join(root, layout.AgentTLSDir, caBundle))
	if err != nil {
		return nil, err
	}
	for _, ca := range cas { // the hub has only the hashes of their keys
		pair.Certificate = append(pair.Certificate, ca.Raw)
	}
	pair.Certificate = pair.Certificate[:min(len(pair.Certificate), fleet.MaxChain)]
	identity, err := readKey(filepath.Join(root, layout.NodeDir, identityFile))
	if err != nil {
		return nil, err
	}
	a := &Agent{Certificate: pair}
	a.Identity, err = fleet.Endorse(identity, fleet.ForCertificate, fleet.FingerprintOf(pair.Leaf.RawSubjectPublicKeyInfo))
	return a, err
}

// identityOf returns the Fingerprint of the machine's own key, or "" if it has none yet.
func identityOf(root string) fleet.Fingerprint {
	key, err := readKey(filepath.Join(root, layout.NodeDir, identityFile))
	if err != nil {
		return ""
	}
	public, _ := x509.MarshalPKIXPublicKey(key.Public()) // x509 has parsed it
	return fleet.FingerprintOf(public)
}

// LoadRoster returns the Roster of the server whose files are below root, and whose site has the key site.
func LoadRoster(root string, site fleet.Fingerprint, agents []fleet.AgentID) (*fleet.Roster, error) {
	signer, err := readKey(filepath.Join(root, layout.ServerTLSDir, caPair))
	if err != nil {
		return nil, err
	}
	cas, err := readCertificates(filepath.Join(root, layout.ServerTLSDir, caBundle))
	if err != nil {
		return nil, err
	}
	r := &fleet.Roster{Agents: agents[:min(len(agents), fleet.MaxAgents)]}
	for _, ca := range cas[:min(len(cas), fleet.MaxCAs)] {
		r.Trusted = append(r.Trusted, fleet.FingerprintOf(ca.RawSubjectPublicKeyInfo))
	}
	r.Signer, err = fleet.Endorse(signer, fleet.ForSite, site)
	return r, err
}

func readCertificates(path string) (all []*x509.Certificate, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, c)
	}
	return all, nil
}

// readKey returns the first private key in a PEM file.
func readKey(path string) (crypto.Signer, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		var key any
		switch block.Type {
		case "EC PRIVATE KEY":
			key, err = x509.ParseECPrivateKey(block.Bytes)
		case "RSA PRIVATE KEY":
			key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
		case "PRIVATE KEY":
			key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
		}
		if signer, ok := key.(crypto.Signer); ok && err == nil {
			return signer, nil
		}
	}
	return nil, fmt.Errorf("%s holds no private key", path)
}
