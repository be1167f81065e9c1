package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/kubernetes/pkg/cluster/ports"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/discovery"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/nodecert"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/layout"
)

// apiserverName is a name that the certificate of every API server has.
const apiserverName = "kubernetes"

// newClient returns a client with the kubelet's rights.
func newClient(path string) (kubernetes.Interface, error) {
	cfg, err := clientcmd.BuildConfigFromFlags("", path)
	if err != nil {
		return nil, fmt.Errorf("node client: %w", err)
	}
	cfg.QPS, cfg.Burst = 20, 40 // all parts start at once
	clients, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return nil, fmt.Errorf("node client: %w", err)
	}
	return clients, nil
}

// servers are the addresses of the API servers, as the cluster lists them.
type servers struct {
	mu  sync.Mutex
	now []string
}

func (s *servers) set(all []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = all
}

func (s *servers) get() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (n *node) newBalancer() (*balancer.Balancer, error) {
	o := balancer.Options{
		Listen: layout.OwnBalancer(), File: filepath.Join(n.StateDir, balancer.FileName), Initial: n.withJoined(n.Servers),
		Seed: n.Name, TLS: n.serverTLS, Log: n.log,
	}
	if n.Role == membership.Server {
		// An API server that stops leaves the cluster's list. Its own node must find it again as soon as it is back.
		o.Prefer = layout.Address(n.addresses[0].String(), layout.APIPort)
	}
	if err := os.MkdirAll(n.StateDir, 0o700); err != nil {
		return nil, err
	}
	b, err := balancer.New(o)
	if err != nil {
		return nil, err
	}
	var known []string
	for _, s := range b.Servers() {
		known = append(known, s.Address)
	}
	n.servers.set(n.withJoined(known))
	return b, nil
}

// setServers sets the addresses of the API servers.
func (n *node) setServers(all []string) error {
	links, _ := discovery.Links() // without them the address by which it joined stays
	if !n.joinedDirectly(all, links) {
		all = n.withJoined(all)
	}
	n.servers.set(all)
	return n.balancer.Set(all)
}

// joinedDirectly reports whether the address by which the machine joined, and one of the servers, are on its own network. Then no router
// hides them, and that address is dead unless the cluster lists it.
func (n *node) joinedDirectly(servers []string, links []discovery.Link) bool {
	near := func(address string) bool {
		a, err := netip.ParseAddrPort(address)
		return err == nil && discovery.IsNeighbour(a.Addr(), links)
	}
	return near(n.Server) && slices.ContainsFunc(servers, near)
}

// withJoined adds the address by which the machine joined: servers behind a router know only their inner addresses.
func (n *node) withJoined(all []string) []string {
	host, _, _ := net.SplitHostPort(n.Server)
	if n.Server == "" || slices.Contains(all, n.Server) || discovery.IsLocalName(host) { // which is on this network
		return all
	}
	return append(slices.Clone(all), n.Server)
}

// serverTLS returns the configuration for connections to API servers without a client certificate. It works even if the node's own
// certificate is missing or damaged.
func (n *node) serverTLS() (*tls.Config, error) {
	file := pki.CertFile(n.TLSDir, pki.ServerCA)
	pem, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s holds no certificate", file)
	}
	return &tls.Config{RootCAs: roots, ServerName: apiserverName, MinVersion: tls.VersionTLS12}, nil
}

// clientTLS returns the configuration for connections to API servers as this node, with its present certificate.
func (n *node) clientTLS() (*tls.Config, error) {
	cfg, err := n.serverTLS()
	if err != nil {
		return nil, err
	}
	path := pki.PairFile(n.TLSDir, pki.KubeletClient)
	pair, err := tls.LoadX509KeyPair(path, path)
	if err != nil {
		return nil, err
	}
	cfg.Certificates = []tls.Certificate{pair}
	return cfg, nil
}

// runTunnel connects to every API server, so that they can reach this node.
func (n *node) runTunnel(ctx context.Context) error {
	return tunnel.RunAgent(ctx, tunnel.AgentOptions{
		Node: n.Name, Addresses: n.addresses, KubeletPort: ports.KubeletPort, Servers: n.servers.get, TLS: n.clientTLS, Log: n.log,
	})
}

// keepCertificates renews an agent's certificates. On a server, the control plane renews those of its node.
func (n *node) keepCertificates(ctx context.Context) error {
	return nodecert.Keep(ctx, n.certificateOptions())
}

func (n *node) certificateOptions() nodecert.Options {
	return nodecert.Options{
		Node: n.Name, Dir: n.TLSDir, Server: "https://" + layout.OwnBalancer(),
		Addresses: func() ([]netip.Addr, error) {
			all, err := nodeaddress.Candidates(n.Interface, n.NodeIPs...)
			if err != nil {
				return nil, err
			}
			return nodeaddress.Choose(all, n.Settings.PodCIDRs)
		},
		Bootstrap: n.bootstrap, Floor: n.ClockFloor, Log: n.log, Lock: &n.renewing,
	}
}

// bootstrap gets a certificate by the machine's identity. The node uses it to get its other certificates, after a year without power for
// example, when all have expired.
func (n *node) bootstrap(ctx context.Context) (tls.Certificate, error) {
	return n.renewer().Renew(ctx)
}

func (n *node) renewer() join.Renewer {
	return join.Renewer{
		Machine: join.Machine{Role: n.Role, Node: n.Name, Dir: filepath.Dir(n.StateDir), Floor: n.ClockFloor, Log: n.log},
		Servers: n.servers.get,
	}
}

// keepMembership notices when an agent was removed from the cluster, and lets it join again, which needs a valid token. Then it
// ends, so that the kubelet registers its Node anew.
func (n *node) keepMembership(ctx context.Context) error {
	state := filepath.Dir(n.StateDir)
	return watchMembership(ctx, n.log, memberWatch{
		ask: func(ctx context.Context) error {
			_, err := n.client.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
			return err
		},
		renew: func(ctx context.Context) error {
			_, err := n.bootstrap(ctx)
			return err
		},
		removed: func() bool { return join.Removed(state) },
		rejoin: func(ctx context.Context) error {
			return initctl.Client{Path: initctl.Path}.Do(ctx, initctl.Request{Verb: initctl.VerbRestart, Process: "join"})
		},
		interval: memberInterval,
	})
}
