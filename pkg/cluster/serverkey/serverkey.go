// Package serverkey encrypts the values that Cairn keeps in Secrets and that only servers may know. Add-ons, backup tools and people
// may read Secrets; the key is on the servers' disks alone.
//
// The key is derived from the EncryptionConfiguration (HKDF, RFC 5869), which all servers and each backup have already. The cipher is
// XChaCha20-Poly1305.
package serverkey

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"

	"golang.org/x/crypto/chacha20poly1305"
)

// ErrForeign says that a value was encrypted with another key or for another purpose, or was changed.
var ErrForeign = errors.New("it was changed, or a server with another encryption.yaml wrote it")

// Key encrypts and decrypts. It may be used concurrently.
type Key struct{ aead cipher.AEAD }

// Load derives the key from the EncryptionConfiguration at path. It returns an error if that file is missing or empty.
func Load(path string) (Key, error) {
	key, err := Derive(path, "cairn server key v1", chacha20poly1305.KeySize)
	if err != nil {
		return Key{}, err
	}
	aead, err := chacha20poly1305.NewX(key)
	return Key{aead}, err
}

// Derive returns size secret bytes for a purpose, which are the same on all servers of a cluster. It fails as Load does.
func Derive(path, purpose string, size int) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("the servers' key: %w", err)
	}
	if len(data) == 0 {
		return nil, fmt.Errorf("the servers' key: %s is empty", path)
	}
	return hkdf.Key(sha256.New, data, nil, purpose, size)
}

// Encrypt returns a nonce and the ciphertext. purpose names the place of the value, so that nobody can move it to another one.
func (k Key) Encrypt(purpose string, plain []byte) []byte {
	nonce := make([]byte, k.aead.NonceSize())
	rand.Read(nonce) // it never fails
	return k.aead.Seal(nonce, nonce, plain, []byte(purpose))
}

// Decrypt returns what Encrypt was given with the same purpose, or ErrForeign.
func (k Key) Decrypt(purpose string, encrypted []byte) ([]byte, error) {
	size := k.aead.NonceSize()
	if len(encrypted) < size {
		return nil, ErrForeign
	}
	plain, err := k.aead.Open(nil, encrypted[:size], encrypted[size:], []byte(purpose))
	if err != nil {
		return nil, ErrForeign
	}
	return plain, nil
}
