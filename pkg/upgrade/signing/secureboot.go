package signing

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/pkg/usertext"
)

// SecureBootFile is the file in a folder of keys that holds the Secure Boot key and its certificate.
const SecureBootFile = "secure-boot.pem"

const certificateType = "CERTIFICATE"

// SecureBootKey signs what shim starts on a PC.
type SecureBootKey struct {
	File        string // the private key and the certificate, in PEM
	Certificate []byte // in DER, as shim enrols it
}

// SecureBoot returns the Secure Boot key that lies beside k. Only images for PCs need it.
func (k *Keys) SecureBoot() (SecureBootKey, error) { return ReadSecureBootKey(k.dir) }

// ReadSecureBootKey returns the Secure Boot key in the folder dir.
func ReadSecureBootKey(dir string) (SecureBootKey, error) {
	file := filepath.Join(dir, SecureBootFile)
	rest, err := usertext.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return SecureBootKey{}, fmt.Errorf("%s has no Secure Boot key: copy your %s there. If it is lost, generate another with \"cairnctl release keys secure-boot %[1]s\"", dir, SecureBootFile)
	}
	if err != nil {
		return SecureBootKey{}, fmt.Errorf("read the Secure Boot key: %w", err)
	}
	for {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return SecureBootKey{}, fmt.Errorf("%s holds no certificate in PEM", file)
		}
		if block.Type == certificateType {
			return SecureBootKey{File: file, Certificate: block.Bytes}, nil
		}
	}
}

// MakeSecureBootKey generates the Secure Boot key in the folder dir. It never replaces one: the error wraps fs.ErrExist then.
func MakeSecureBootKey(dir string, now time.Time) error {
	text, err := generateSecureBootKey(now)
	if err == nil {
		err = createOnce(filepath.Join(dir, SecureBootFile), text)
	}
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s has a Secure Boot key already, which PCs may have enrolled: %w", dir, fs.ErrExist)
	}
	if err != nil {
		return fmt.Errorf("make the Secure Boot key: %w", err)
	}
	return nil
}

func generateSecureBootKey(now time.Time) ([]byte, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048) // the only kind that every firmware takes
	if err != nil {
		return nil, err
	}
	id := sha256.Sum256(key.N.Bytes())
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: fmt.Sprintf("Cairn Secure Boot %x", id[:4])},
		NotBefore: now, NotAfter: now.AddDate(100, 0, 0), // neither shim nor firmware looks at the dates
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning},
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: pemType, Bytes: private}), pem.EncodeToMemory(&pem.Block{Type: certificateType, Bytes: certificate})...), nil
}

// createOnce makes a private file that must not exist. Of two builds that make it at once, both then read the same whole file.
func createOnce(path string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), ".key-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	err = os.Link(f.Name(), path)
	if err == nil || errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Rename(f.Name(), path) // a USB drive's FAT has no links
}
