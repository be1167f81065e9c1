package stage

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/discovery"
	"github.com/cairn-os/cairn/pkg/cluster/split"
	"github.com/cairn-os/cairn/pkg/layout"
)

// probeTimeout is how long a server on the same network may take for a TLS handshake.
const probeTimeout = 4 * time.Second

// Network is how a restore sees the other servers.
type Network struct {
	// IsOwn reports whether host is an address of this machine.
	IsOwn func(host string) bool
	// Probe returns nil if an API server with a certificate of ca answers at host.
	Probe func(ctx context.Context, ca *x509.Certificate, host string) error
	// IsOn reports whether any machine answers at host.
	IsOn func(ctx context.Context, host string) bool
	// Find returns host:port of the API servers on the local network, of any cluster.
	Find func(context.Context) []string
}

// OwnNetwork returns the Network of this machine.
func OwnNetwork() Network {
	return Network{
		IsOwn: isOwnAddress, IsOn: isOn,
		Probe: func(ctx context.Context, ca *x509.Certificate, host string) error {
			return probe(ctx, ca, layout.Address(host, layout.APIPort))
		},
		Find: func(ctx context.Context) []string { return discovery.Find(ctx, layout.APIPort) },
	}
}

func isOwnAddress(host string) bool {
	own, _ := net.InterfaceAddrs() // an error leaves none
	return slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), host+"/") })
}

// probe sends no request.
func probe(ctx context.Context, ca *x509.Certificate, address string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	dialer := tls.Dialer{Config: split.TLSConfig(ca)}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	return conn.Close()
}
