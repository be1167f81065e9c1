package backup

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/atrest"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

// caNames are pki.CAs. That package links Kubernetes, which cairnctl must not; a test compares them.
var caNames = []string{"server-ca", "client-ca", "request-header-ca", "kubelet-ca", "store-ca", "service-account"}

// ClusterKeys are the files without which a snapshot of the store is of no use, by their path below /var/lib/cairn: the key of
// Secrets, and server/tls.
type ClusterKeys map[string][]byte

// LoadClusterKeys reads a server's keys below dir, /var/lib/cairn. It leaves out files that are missing: see Check.
func LoadClusterKeys(dir string) (ClusterKeys, error) {
	names := []string{encryptionEntry}
	entries, err := os.ReadDir(filepath.Join(dir, tlsDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if e.Type().IsRegular() && !strings.HasPrefix(e.Name(), ".") {
			names = append(names, path.Join(tlsDir, e.Name()))
		}
	}
	keys := ClusterKeys{}
	for _, name := range names {
		switch data, err := os.ReadFile(filepath.Join(dir, name)); {
		case err == nil:
			keys[name] = data
		case !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
	}
	return keys, nil
}

func isClusterKey(name string) bool { return name == encryptionEntry || path.Dir(name) == tlsDir }

// Check returns an error that names the first key that is missing or damaged.
func (k ClusterKeys) Check() error {
	if _, err := k.secretKeys(); err != nil {
		return err
	}
	for _, name := range caNames {
		pair := k[path.Join(tlsDir, name+".pem")]
		if _, err := tls.X509KeyPair(pair, pair); err != nil {
			return fmt.Errorf("the CA %s/%s.pem is missing or damaged", tlsDir, name)
		}
	}
	return nil
}

func (k ClusterKeys) secretKeys() (atrest.Keys, error) {
	keys, err := atrest.Parse(k[encryptionEntry])
	if err != nil {
		return keys, fmt.Errorf("the key of Secrets, %s, is missing or damaged: %w", encryptionEntry, err)
	}
	return keys, nil
}

// SameCluster reports whether both are keys of one cluster. It compares the key of Secrets, which outlives the CAs, and the
// server CA in case that file is lost.
func (k ClusterKeys) SameCluster(other ClusterKeys) bool {
	same := func(name string) bool { return len(k[name]) > 0 && string(k[name]) == string(other[name]) }
	return same(encryptionEntry) || same(path.Join(tlsDir, "server-ca.pem"))
}

// ID returns a name of the cluster that gives no key away. It is a hash of the key of Secrets, which all servers share.
func (k ClusterKeys) ID() string { return fmt.Sprintf("%.8x", sha256.Sum256(k[encryptionEntry])) }

// ServerCA returns the certificate that signs those of the API servers. It is nil unless Check succeeds.
func (k ClusterKeys) ServerCA() *x509.Certificate {
	data := k[path.Join(tlsDir, "server-ca.pem")]
	pair, _ := tls.X509KeyPair(data, data) // Check reports the error
	return pair.Leaf
}

// CAHash returns the hash of the server CA that join tokens hold behind K10. Check must have succeeded.
func (k ClusterKeys) CAHash() string { return token.Pin(k.ServerCA().Raw) }
