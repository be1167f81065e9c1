package fleet

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestKeys(t *testing.T) {
	path := filepath.Join(t.TempDir(), "encryption.yaml")
	if err := os.WriteFile(path, []byte("a cluster's secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	// Hubs have pinned these, so they must never change.
	for as, want := range map[Party]string{AsSite: "b2e5-3148-7710-e2cc", AsHub: "e407-795d-444a-4ed9"} {
		key, err := LoadKey(path, as)
		if got := key.Fingerprint().Code(); err != nil || got != want {
			t.Errorf("the code as %q = %s, %v; want %s", as, got, err, want)
		}
		own, err := key.Certificate()
		if err != nil {
			t.Fatal(err)
		}
		shown, err := x509.ParseCertificate(own.Certificate[0])
		if err != nil {
			t.Fatal(err)
		}
		if got, err := PeerOf(tls.ConnectionState{PeerCertificates: []*x509.Certificate{shown}}); err != nil || got != key.Fingerprint() {
			t.Errorf("PeerOf = %s, %v; want %s", got, err, key.Fingerprint())
		}
	}
	if _, err := PeerOf(tls.ConnectionState{}); !errors.Is(err, ErrNoKey) {
		t.Errorf("PeerOf without a certificate = %v; want %v", err, ErrNoKey)
	}
}
