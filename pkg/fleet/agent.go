package fleet

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
)

// Bounds of an agent's link. DESIGN.md says how a hub knows an agent.
const (
	MaxAgents = 64 // of a site that may link
	MaxCAs    = 4  // of a site
	MaxChain  = 5  // certificates that an agent shows
)

// Roster is what a server tells the hub, so that the hub knows the site's agents when no server is left.
type Roster struct {
	// Signer is the word of the CA that signs node certificates now, for the purpose ForSite.
	Signer Endorsement `json:"signer"`
	// Trusted are the keys of all CAs that the servers accept node certificates from. A rotation has two.
	Trusted []Fingerprint `json:"trusted"`
	Agents  []AgentID     `json:"agents,omitempty"`
}

// Admission is what a hub keeps of a site's Rosters.
type Admission struct {
	CAs    []Fingerprint `json:"cas,omitempty"` // that have endorsed the site's key, and are still trusted
	Agents []AgentID     `json:"agents,omitempty"`
}

// AgentID stands for one machine with one name. Another machine that has or had the name has another AgentID.
type AgentID string

// AgentIDLength is in hex digits. Nobody can try 2^96 keys.
const AgentIDLength = 24

// AgentIDOf returns the ID of the machine with the key identity, under the name node.
func AgentIDOf(node string, identity Fingerprint) AgentID {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q%q", node, identity))
	return AgentID(hex.EncodeToString(sum[:])[:AgentIDLength])
}

// FingerprintOf returns that of a public key in the DER form of X.509.
func FingerprintOf(publicKey []byte) Fingerprint { return fingerprint(publicKey) }

// Purpose says what an Endorsement means.
type Purpose string

// The purposes. Their texts are signed, and must never change.
const (
	ForSite        Purpose = "cairn fleet v1: this CA belongs to the site "
	ForCertificate Purpose = "cairn fleet v1: this machine has the key "
)

// Endorsement proves that the holder of one key has named another key as its own. It is of no use without that other key.
type Endorsement struct {
	PublicKey []byte `json:"publicKey"` // DER, as in X.509
	Signature []byte `json:"signature"`
}

func (p Purpose) digest(subject Fingerprint) []byte {
	sum := sha256.Sum256([]byte(string(p) + string(subject)))
	return sum[:]
}

// Endorse returns the same Endorsement for the same arguments, so that a Report does not change by itself.
func Endorse(by crypto.Signer, p Purpose, subject Fingerprint) (e Endorsement, err error) {
	if e.PublicKey, err = x509.MarshalPKIXPublicKey(by.Public()); err != nil {
		return e, err
	}
	hash := crypto.SHA256
	if _, ok := by.Public().(ed25519.PublicKey); ok {
		hash = 0
	}
	e.Signature, err = by.Sign(nil, p.digest(subject), hash) // without randomness ECDSA follows RFC 6979
	return e, err
}

// Verify returns the key that has made e, and whether it has endorsed subject for p.
func (e Endorsement) Verify(p Purpose, subject Fingerprint) (by Fingerprint, ok bool) {
	const maxKey = 1100                            // RSA with 8192 bits; a longer key takes too long
	key, _ := x509.ParsePKIXPublicKey(e.PublicKey) // nil endorses nothing
	switch key := key.(type) {
	case *ecdsa.PublicKey:
		ok = ecdsa.VerifyASN1(key, p.digest(subject), e.Signature)
	case *rsa.PublicKey:
		ok = len(e.PublicKey) <= maxKey && rsa.VerifyPKCS1v15(key, crypto.SHA256, p.digest(subject), e.Signature) == nil
	case ed25519.PublicKey:
		ok = ed25519.Verify(key, p.digest(subject), e.Signature)
	}
	return FingerprintOf(e.PublicKey), ok
}
