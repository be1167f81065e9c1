//go:build linux

package kubeclient

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/layout"
)

// dialTimeout is how long one server may take for its TLS handshake. One that hangs still accepts connections.
const dialTimeout = 3 * time.Second

// Direct reaches an API server without the process node, whose kubeconfig and balancer are gone when it does not run.
type Direct struct {
	TLSDir string // has server-ca.crt and the User's certificate
	User   string // "kubelet-client", or on a server "admin"
	// Membership is the path of the machine's membership. The balancer keeps its list of servers beside it. Empty: only First.
	Membership string
	// First are the host:port of servers to try before those that the machine knows.
	First []string
}

// Access returns a Client that uses the first server that answers. It keeps no connection.
func (d Direct) Access() (Client, error) {
	pair := d.User + ".pem"
	// The certificate of every API server is valid for the balancer's address.
	e, err := newEndpoint(cluster{Server: "https://" + layout.OwnBalancer(), CA: "server-ca.crt"}, user{Cert: pair, Key: pair}, d.TLSDir)
	if err != nil {
		return Client{}, err
	}
	e.tls.ServerName = e.server.Hostname()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return d.dial(ctx, e.tls) }
	return Client{HTTP: &http.Client{Transport: &http.Transport{DialTLSContext: dial, DisableKeepAlives: true}}, Server: e.server}, nil
}

func (d Direct) dial(ctx context.Context, config *tls.Config) (net.Conn, error) {
	var known []string
	errs := make([]error, 1)
	if d.Membership != "" {
		known, errs[0] = KnownServers(d.Membership)
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout}, Config: config}
	for _, server := range slices.Concat(d.First, known) {
		conn, err := dialer.DialContext(ctx, "tcp", server)
		if err == nil {
			return conn, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errors.New("no API server answers"), errors.Join(errs...))
}

// KnownServers returns host:port of the API servers in the balancer's list, which lies beside the membership at path. If node has
// never run, there are only the servers from the time of joining. It returns an error if the machine has not joined.
func KnownServers(path string) ([]string, error) {
	if kept, err := balancer.Kept(filepath.Join(filepath.Dir(path), balancer.FileName)); err == nil {
		return kept, nil
	}
	m, err := membership.Load(path)
	if err != nil {
		return nil, err
	}
	return m.Servers, nil
}
