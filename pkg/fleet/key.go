package fleet

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"math/big"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/serverkey"
)

// Party says in which role a cluster uses a Key.
type Party string

// The parties. Their texts go into the keys, and must never change.
const (
	AsSite Party = "cairn fleet site v1"
	AsHub  Party = "cairn fleet hub v1"
)

// Key identifies a site or a hub.
type Key struct{ private ed25519.PrivateKey }

// LoadKey derives a cluster's key from its EncryptionConfiguration at path.
func LoadKey(path string, as Party) (Key, error) {
	seed, err := serverkey.Derive(path, string(as), ed25519.SeedSize)
	if err != nil {
		return Key{}, err
	}
	return KeyOf(seed), nil
}

// KeyOf returns the key with a seed of 32 bytes.
func KeyOf(seed []byte) Key { return Key{ed25519.NewKeyFromSeed(seed)} }

// Fingerprint returns that of k.
func (k Key) Fingerprint() Fingerprint { return fingerprint(k.private.Public().(ed25519.PublicKey)) }

// Certificate returns a self-signed one, of which only the key counts.
func (k Key) Certificate() (tls.Certificate, error) {
	never := time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC) // RFC 5280, 4.1.2.5
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: time.Unix(0, 0), NotAfter: never}
	der, err := x509.CreateCertificate(rand.Reader, template, template, k.private.Public(), k.private)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: k.private}, err
}

// Fingerprint is the SHA-256 of a public key, in lower-case hex.
type Fingerprint string

func fingerprint(public []byte) Fingerprint {
	sum := sha256.Sum256(public)
	return Fingerprint(hex.EncodeToString(sum[:]))
}

// ErrNoKey says that the other end of a connection has shown no Key.
var ErrNoKey = errors.New("the other end has no key of a hub or a site")

// PeerOf returns the Fingerprint of the other end of a connection. The handshake proves that it has the key.
func PeerOf(s tls.ConnectionState) (Fingerprint, error) {
	if len(s.PeerCertificates) == 0 {
		return "", ErrNoKey
	}
	public, ok := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	if !ok {
		return "", ErrNoKey
	}
	return fingerprint(public), nil
}

// codeLength is in hex digits. Whoever has a token could try keys until one has the code of a shop; 64 bits make that too dear.
const codeLength = 16

// Code returns what a site shows on its screen while it waits, such as 3f9a-07c2-b41e-55d0. It is empty for a text that is too short.
func (f Fingerprint) Code() string {
	var groups []string
	for i := 0; len(f) >= codeLength && i < codeLength; i += 4 {
		groups = append(groups, string(f[i:i+4]))
	}
	return strings.Join(groups, "-")
}
