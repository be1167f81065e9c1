package machine

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/machine/neighbours"
	"github.com/cairn-os/cairn/pkg/machine/netboot"
	"github.com/cairn-os/cairn/pkg/machine/responder"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// site is what a node does for the other machines on its cable: it starts new ones, and shares downloads.
type site struct{ Options }

var _ neighbours.Cluster = site{}

// mostNeighbours bounds whom a node asks for each file.
const mostNeighbours = 16

// ingestDir is below the root of package containerd, which is too large to link.
const ingestDir = layout.ContainerdDir + "/io.containerd.content.v1.content/ingest"

// keepServing runs serve until ctx ends. It tells the console of each new reason for which serve ends.
func (m *Machine) keepServing(ctx context.Context, name string, serve func() error) {
	said := ""
	_ = retry.Until(ctx, time.Second, time.Minute, serve, func(err error, _ time.Duration) { // it ends only with ctx
		if err.Error() != said && ctx.Err() == nil {
			said = err.Error()
			m.say(ctx, name+": "+said+"; trying again")
		}
	})
}

// keepListening is keepServing for a TCP address.
func (m *Machine) keepListening(ctx context.Context, name, address string, serve func(context.Context, net.Listener) error) {
	m.keepServing(ctx, name, func() error {
		l, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		return serve(ctx, l)
	})
}

// answerMulticast answers multicast DNS until ctx ends.
func (m *Machine) answerMulticast(ctx context.Context) {
	var port uint16
	switch role := m.opt.Role; {
	case m.opt.Idle:
	case role == membership.Server:
		port = layout.APIPort
	case role == membership.Witness:
		port = layout.StorePort
	}
	m.keepServing(ctx, "multicast DNS", func() error { return responder.Run(ctx, m.opt.Node, port) })
}

// serveSite starts what this node does for the others.
func (m *Machine) serveSite(ctx context.Context, wg *sync.WaitGroup) {
	s := site{m.opt}
	m.share = &neighbours.Share{Node: s.Node, Dir: upgradeDir + "/shared", Cluster: s, Log: s.Log}
	wg.Go(func() { m.keepListening(ctx, "neighbours", fmt.Sprint(":", firewall.NeighbourPort), m.share.Serve) })
	if s.Config.ShareImages {
		mirror := &neighbours.Mirror{Share: m.share, Ingest: ingestDir}
		wg.Go(func() { m.keepListening(ctx, "mirror", fmt.Sprint("127.0.0.1:", firewall.MirrorPort), mirror.Serve) })
	}
	if st, err := m.init.Status(ctx); err == nil && s.Config.Netboot.Enabled {
		o := netboot.Options{Config: s.Config, Target: release.Target(), Cluster: s.arguments, Slot: &netboot.Slot{Name: st.Slot.Name}, Log: s.Log}
		wg.Go(func() { m.keepServing(ctx, "netboot", func() error { return netboot.Run(ctx, o) }) })
	}
}

// arguments returns the kernel arguments that lead a new machine to the cluster.
func (s site) arguments() (string, error) {
	servers, err := balancer.Kept(filepath.Join(filepath.Dir(s.Membership), balancer.FileName))
	if err != nil {
		return "", err
	}
	bundle, err := os.ReadFile(filepath.Join(s.TLSDir, "server-ca.crt"))
	ca, _ := pem.Decode(bundle)
	if ca == nil {
		return "", errors.Join(errors.New("the cluster's CA is not known"), err)
	}
	arguments := "cairn.install.cluster_ca=" + token.Pin(ca.Bytes)
	for _, server := range servers[:min(len(servers), 8)] {
		arguments += " cairn.install.cluster=https://" + server
	}
	return arguments, nil
}

// Neighbours implements neighbours.Cluster, as do the methods below.
func (s site) Neighbours(ctx context.Context) (all []neighbours.Neighbour, err error) {
	client, err := kubeclient.Load(s.Kubeconfig)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var nodes struct {
		Items []struct {
			Metadata struct{ Name string }
			Status   struct {
				Addresses []struct{ Type, Address string }
			}
		}
	}
	cached := url.Values{"resourceVersion": {"0"}}
	if err := client.Do(ctx, kubeclient.Request{Path: "/api/v1/nodes", Query: cached}, &nodes); err != nil {
		return nil, fmt.Errorf("list nodes: %w", err)
	}
	own, err := net.InterfaceAddrs()
	for _, n := range nodes.Items {
		for _, a := range n.Status.Addresses {
			address, _ := netip.ParseAddr(a.Address)
			near := slices.ContainsFunc(own, func(o net.Addr) bool { p, _ := netip.ParsePrefix(o.String()); return p.Contains(address) })
			isNeighbour := a.Type == "InternalIP" && near && n.Metadata.Name != s.Node
			if isNeighbour && len(all) < mostNeighbours {
				all = append(all, neighbours.Neighbour{Name: n.Metadata.Name, Address: netip.AddrPortFrom(address, firewall.NeighbourPort).String()})
				break
			}
		}
	}
	return all, err
}

func (s site) ClientTLS(name string) (*tls.Config, error) {
	c, err := s.tls("kubelet-client", "kubelet-ca")
	c.ServerName = strings.ToLower(name)
	return c, err
}

func (s site) ServerTLS() (*tls.Config, error) { return s.tls("kubelet-server", "client-ca") }

// tls returns a configuration with a certificate of the node's, which trusts one CA. The names are those of package pki,
// which links Kubernetes.
func (s site) tls(own, ca string) (*tls.Config, error) {
	path := filepath.Join(s.TLSDir, own+".pem")
	pair, err1 := tls.LoadX509KeyPair(path, path)
	bundle, err2 := os.ReadFile(filepath.Join(s.TLSDir, ca+".crt"))
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(bundle)
	return &tls.Config{
		Certificates: []tls.Certificate{pair}, RootCAs: trusted, ClientCAs: trusted, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13,
	}, errors.Join(err1, err2)
}
