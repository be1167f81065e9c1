// Package atrest checks whether a cluster's keys decrypt the Secrets in a snapshot of its store. It does not link Kubernetes, so
// cairnctl can use it on a workstation.
//
// It follows "Encrypting Confidential Data at Rest" in Kubernetes' manual: a stored value is "k8s:enc:PROVIDER:v1:KEYNAME:" and
// the ciphertext, and a decrypted one starts with "k8s\x00".
package atrest

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
	"golang.org/x/crypto/nacl/secretbox"

	"github.com/cairn-os/cairn/pkg/layout"
)

// Path is where a server keeps its EncryptionConfiguration.
const Path = layout.ServerDir + "/encryption.yaml"

const (
	secretsPrefix   = "/registry/secrets/"
	encryptedPrefix = "k8s:enc:"
	objectPrefix    = "k8s\x00"
	nonceSize       = 24
	keySize         = 32
)

// ErrNoKey says that a Secret was encrypted with a key that the configuration lacks.
var ErrNoKey = errors.New("it was encrypted with another key")

// Keys are the keys of an EncryptionConfiguration.
type Keys struct {
	secrets map[string][][]byte // by "PROVIDER:KEYNAME"
}

// Parse reads an EncryptionConfiguration. It is an error if that has no key.
func Parse(data []byte) (Keys, error) {
	var file struct {
		Resources []struct {
			Providers []map[string]struct {
				Name string // of a KMS plug-in
				Keys []struct{ Name, Secret string }
			}
		}
	}
	if yaml.Unmarshal(data, &file) != nil { // its error could quote a key
		return Keys{}, errors.New("not an EncryptionConfiguration")
	}
	k := Keys{secrets: map[string][][]byte{}}
	for _, resource := range file.Resources {
		for _, providers := range resource.Providers {
			for provider, p := range providers {
				if p.Name != "" {
					k.add(provider, p.Name, nil)
				}
				for _, key := range p.Keys {
					secret, err := base64.StdEncoding.DecodeString(key.Secret)
					if err != nil {
						return Keys{}, fmt.Errorf("key %s is not base64", key.Name)
					}
					k.add(provider, key.Name, secret)
				}
			}
		}
	}
	if len(k.secrets) == 0 {
		return Keys{}, errors.New("it has no key")
	}
	return k, nil
}

func (k Keys) add(provider, name string, secret []byte) {
	id := provider + ":" + name
	k.secrets[id] = append(k.secrets[id], secret)
}

// Check reports whether the store's key and value are an encrypted Secret. Its error wraps ErrNoKey if k cannot decrypt it. It
// decrypts what Cairn's provider, secretbox, wrote. For other providers it only compares the key's name.
func (k Keys) Check(key string, value []byte) (encrypted bool, err error) {
	name, isSecret := strings.CutPrefix(key, secretsPrefix)
	rest, hasPrefix := bytes.CutPrefix(value, []byte(encryptedPrefix))
	if !isSecret || !hasPrefix {
		return false, nil
	}
	if _, ok := k.decrypt(rest); ok {
		return true, nil
	}
	return true, fmt.Errorf("cannot decrypt the Secret %s: %w", name, ErrNoKey)
}

// decrypt returns the object in a value without encryptedPrefix, and whether k has its key. The object is nil unless the provider is secretbox.
func (k Keys) decrypt(value []byte) (object []byte, hasKey bool) {
	parts := bytes.SplitN(value, []byte(":"), 4)
	if len(parts) != 4 {
		return nil, false
	}
	provider, keyName, ciphertext := string(parts[0]), string(parts[2]), parts[3]
	for _, secret := range k.secrets[provider+":"+keyName] {
		if provider != "secretbox" {
			return nil, true
		}
		if len(secret) != keySize || len(ciphertext) < nonceSize {
			continue
		}
		plain, ok := secretbox.Open(nil, ciphertext[nonceSize:], (*[nonceSize]byte)(ciphertext), (*[keySize]byte)(secret))
		if ok && bytes.HasPrefix(plain, []byte(objectPrefix)) {
			return plain, true
		}
	}
	return nil, false
}
