// Package bundletest signs bundles for tests.
package bundletest

import (
	"crypto/ed25519"
	"crypto/sha256"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/cairn-os/cairn/pkg/fleet/bundle"
)

// Signer returns the key of a name, which is always the same.
func Signer(name string) ssh.Signer {
	seed := sha256.Sum256([]byte(name))
	signer, _ := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed[:])) // it knows this kind
	return signer
}

// Line returns the public key of a name as in authorized_keys.
func Line(name string) string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(Signer(name).PublicKey())))
}

// Sign signs files with the key of a name, whatever they have.
func Sign(t testing.TB, name string, serial int64, files bundle.Files) bundle.Signed {
	t.Helper()
	return SignHead(t, name, bundle.Head{Serial: serial}, files)
}

// SignHead is Sign with more than a serial number.
func SignHead(t testing.TB, name string, head bundle.Head, files bundle.Files) bundle.Signed {
	t.Helper()
	signed, err := bundle.Sign(files, head, Signer(name))
	if err != nil {
		t.Fatal(err)
	}
	return signed
}
