// Package kubeconfig makes the client configurations of Cairn's own components and of administrators.
package kubeconfig

import (
	"crypto/tls"
	"fmt"
	"net/url"
	"os"
	"path/filepath"

	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Admin is the path of the configuration for a server's administrator.
const Admin = "/etc/cairn/kubeconfig"

// name is the name of the current context in a file, and of its cluster.
const name = "cairn"

// Client says who connects to which server. Files are PEM. A pair file has a certificate and its key.
type Client struct {
	Server   string // URL; a node's parts go through its balancer
	CAFile   string
	PairFile string
	User     string
	Provider *api.AuthProviderConfig // wraps the transport of a reference; may be nil
}

// WriteReference writes at path a configuration that refers to c's files. Clients reread these files when they change,
// so a renewed certificate reaches them without a restart.
func (c Client) WriteReference(path string) error {
	return c.write(path, &api.Cluster{Server: c.Server, CertificateAuthority: c.CAFile},
		&api.AuthInfo{ClientCertificate: c.PairFile, ClientKey: c.PairFile, AuthProvider: c.Provider})
}

// WriteEmbedded writes at path a configuration that holds the content of c's files, so that it can be copied to another
// machine.
func (c Client) WriteEmbedded(path string) error {
	ca, err := os.ReadFile(c.CAFile)
	if err != nil {
		return fmt.Errorf("write kubeconfig %s: %w", path, err)
	}
	certs, key, err := splitPair(c.PairFile)
	if err != nil {
		return fmt.Errorf("write kubeconfig %s: %w", path, err)
	}
	return c.write(path, &api.Cluster{Server: c.Server, CertificateAuthorityData: ca},
		&api.AuthInfo{ClientCertificateData: certs, ClientKeyData: key})
}

// Embedded is a configuration that needs no files. CA, Cert and Key are PEM.
type Embedded struct {
	Server string // URL
	// Others has URLs by the names of servers. Each gets the context cairn-NAME.
	Others map[string]string
	User   string // what the user is called in the file; the certificate says who it is
	CA     []byte
	Cert   []byte
	Key    []byte
}

// Bytes returns the configuration's text, with the key in it. It refuses a key that is not the certificate's, and a URL without
// https: no client could use these.
func (e Embedded) Bytes() ([]byte, error) {
	if u, err := url.Parse(e.Server); err != nil || u.Scheme != "https" || u.Host == "" {
		return nil, fmt.Errorf("kubeconfig of %s: server %q: must be a URL such as https://192.0.2.1:6443", e.User, e.Server)
	}
	if _, err := cert.ParseCertsPEM(e.CA); err != nil {
		return nil, fmt.Errorf("kubeconfig of %s: CA: %w", e.User, err)
	}
	if _, err := tls.X509KeyPair(e.Cert, e.Key); err != nil {
		return nil, fmt.Errorf("kubeconfig of %s: %w", e.User, err)
	}
	clusters := map[string]*api.Cluster{name: {Server: e.Server, CertificateAuthorityData: e.CA}}
	for server, address := range e.Others {
		clusters[name+"-"+server] = &api.Cluster{Server: address, CertificateAuthorityData: e.CA}
	}
	return encode(e.User, clusters, &api.AuthInfo{ClientCertificateData: e.Cert, ClientKeyData: e.Key})
}

// encode gives each cluster a context of its name.
func encode(who string, clusters map[string]*api.Cluster, user *api.AuthInfo) ([]byte, error) {
	contexts := map[string]*api.Context{}
	for cluster := range clusters {
		contexts[cluster] = &api.Context{Cluster: cluster, AuthInfo: who}
	}
	data, err := clientcmd.Write(api.Config{
		Clusters:       clusters,
		AuthInfos:      map[string]*api.AuthInfo{who: user},
		Contexts:       contexts,
		CurrentContext: name,
	})
	if err != nil {
		return nil, fmt.Errorf("encode kubeconfig of %s: %w", who, err)
	}
	return data, nil
}

func (c Client) write(path string, cluster *api.Cluster, user *api.AuthInfo) error {
	data, err := encode(c.User, map[string]*api.Cluster{name: cluster}, user)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("write kubeconfig: %w", err)
	}
	if err := atomicfile.Write(path, data, 0o600); err != nil {
		return fmt.Errorf("write kubeconfig: %w", err)
	}
	return nil
}
