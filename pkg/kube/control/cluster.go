package control

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
	"github.com/cairn-os/cairn/pkg/problem"
	storeadmin "github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	// clusterTime bounds all requests for the state of the cluster, and serverTime those to one server.
	clusterTime = 10 * time.Second
	serverTime  = 3 * time.Second

	roleLabel = "node-role.kubernetes.io/"
)

// clusterView gathers the state of the cluster for the operator.
type clusterView struct {
	node      string
	port      int
	tls       string // directory of the certificates
	client    kubernetes.Interface
	config    *rest.Config  // of the own apiserver; other servers accept the same credentials
	leader    func() string // returns the name of the node whose controllers work
	store     ownStore
	extension Extension // may be nil
	// rotation returns how far the replacement of the CAs is. It may be nil.
	rotation func(context.Context) (controlapi.Rotation, error)
	now      func() time.Time
}

// look gathers the state from all sources. A source that fails is reported under Problems, beside everything else: operators look when
// something is broken.
func (v *clusterView) look(ctx context.Context) controlapi.Cluster {
	ctx, cancel := context.WithTimeout(ctx, clusterTime)
	defer cancel()
	c := controlapi.Cluster{Nodes: []controlapi.Node{}, Servers: []controlapi.Server{}, Certificates: []controlapi.Certificate{}, Controllers: v.leader()}
	note := func(what string, err error) {
		if err != nil {
			c.Problems = append(c.Problems, fmt.Sprintf("%s: %v", what, err))
		}
	}
	workloads := make(chan status.Workloads, 1)
	go func() { workloads <- status.WorkloadsOf(v.workloads(ctx)) }()
	nodes, err := v.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	note("nodes", err)
	if err == nil {
		for i := range nodes.Items {
			c.Nodes = append(c.Nodes, v.describe(&nodes.Items[i]))
		}
	}
	addresses, err := v.announced(ctx)
	note("servers", err)
	var seen []controlapi.Certificate
	c.Servers, seen = v.servers(ctx, c.Nodes, addresses)
	own, err := v.certificates()
	note("certificates", err)
	c.Certificates = append(append(c.Certificates, own...), seen...)
	slices.SortFunc(c.Certificates, func(a, b controlapi.Certificate) int { return a.Expires.Compare(b.Expires) })
	if v.rotation != nil {
		r, err := v.rotation(ctx)
		note("replacement of the CAs", err)
		if r.ID != "" {
			c.Rotation = &r
		}
	}
	if v.store != "" {
		store := storeadmin.Open(string(v.store))
		defer store.Close()
		c.Store, err = store.Status(ctx)
		note("store", err)
		c.Snapshot = c.Store.Snapshot
	}
	c.Workloads = <-workloads
	return c
}

func (v *clusterView) workloads(ctx context.Context) problem.List {
	if v.extension == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, inspect.ClusterTime)
	defer cancel()
	return v.extension.Diagnose(ctx, v.config)
}

func (v *clusterView) describe(n *corev1.Node) controlapi.Node {
	node := controlapi.Node{
		Name: n.Name, Version: n.Status.NodeInfo.OSImage, Kubelet: n.Status.NodeInfo.KubeletVersion,
		Architecture: n.Status.NodeInfo.Architecture, Age: v.now().Sub(n.CreationTimestamp.Time).Round(time.Second),
	}
	for label := range n.Labels {
		if role, ok := strings.CutPrefix(label, roleLabel); ok {
			node.Roles = append(node.Roles, role)
		}
	}
	slices.Sort(node.Roles)
	for _, condition := range n.Status.Conditions {
		if condition.Type == corev1.NodeReady {
			node.Ready = condition.Status == corev1.ConditionTrue
		}
	}
	node.Verdict = verdictOf(n, node.Ready)
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP || a.Type == corev1.NodeExternalIP {
			node.Addresses = append(node.Addresses, a.Address)
		}
	}
	return node
}

// verdictOf returns what the machine has reported of itself. One that is off or cut off reports nothing, but is not Ready either.
func verdictOf(n *corev1.Node, ready bool) status.Verdict {
	for _, c := range n.Status.Conditions {
		if c.Type == status.UnhealthyCondition && c.Status == corev1.ConditionTrue {
			return status.Verdict{Code: problem.Code(c.Reason), Problem: strings.TrimRight(c.Message, ".")}
		}
	}
	if !ready {
		return status.Verdict{Code: problem.NodeNotReady, Problem: "the Node is not Ready"}
	}
	return status.Verdict{Healthy: true}
}

// announced returns the host and port of all apiservers that the Service default/kubernetes lists.
func (v *clusterView) announced(ctx context.Context) ([]string, error) {
	slice, err := v.client.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	port := v.port
	if len(slice.Ports) > 0 && slice.Ports[0].Port != nil {
		port = int(*slice.Ports[0].Port)
	}
	var all []string
	for _, e := range slice.Endpoints {
		for _, a := range e.Addresses {
			all = append(all, net.JoinHostPort(a, strconv.Itoa(port)))
		}
	}
	return all, nil
}

// servers asks all servers at the same time, also those that the Service does not list any more.
func (v *clusterView) servers(ctx context.Context, nodes []controlapi.Node, announced []string) ([]controlapi.Server, []controlapi.Certificate) {
	all := candidates(nodes, announced, v.port)
	found := make([]controlapi.Certificate, len(all))
	var asked sync.WaitGroup
	for i := range all {
		asked.Go(func() { found[i] = v.ask(ctx, &all[i]) })
	}
	asked.Wait()
	var certificates []controlapi.Certificate
	for i, c := range found {
		if c.Name != "" && all[i].Name != v.node { // the own one is among the files
			certificates = append(certificates, c)
		}
	}
	return all, certificates
}

// candidates returns a server for each announced address, with the name of its node, and one for each other node that is a server's.
func candidates(nodes []controlapi.Node, announced []string, port int) []controlapi.Server {
	var all []controlapi.Server
	for _, address := range announced {
		host, _, _ := net.SplitHostPort(address)
		s := controlapi.Server{Address: address}
		for _, n := range nodes {
			if slices.Contains(n.Addresses, host) {
				s.Name = n.Name
			}
		}
		all = append(all, s)
	}
	for _, n := range nodes {
		known := slices.ContainsFunc(all, func(s controlapi.Server) bool { return s.Name == n.Name })
		if known || !slices.Contains(n.Roles, "control-plane") || len(n.Addresses) == 0 {
			continue
		}
		all = append(all, controlapi.Server{Name: n.Name, Address: net.JoinHostPort(n.Addresses[0], strconv.Itoa(port))})
	}
	slices.SortFunc(all, func(a, b controlapi.Server) int { return strings.Compare(a.Name+a.Address, b.Name+b.Address) })
	return all
}

// ask finds out whether the server answers, and with which version and certificate.
func (v *clusterView) ask(ctx context.Context, s *controlapi.Server) controlapi.Certificate {
	ctx, cancel := context.WithTimeout(ctx, serverTime)
	defer cancel()
	s.Leader = s.Name != "" && s.Name == v.leader()
	var certificate controlapi.Certificate
	err := v.askReady(ctx, s, func(state *tls.ConnectionState) {
		if state == nil || len(state.PeerCertificates) == 0 {
			return
		}
		end := state.PeerCertificates[0].NotAfter
		certificate = controlapi.Certificate{Name: pki.APIServer, Node: s.Name, Expires: end, Left: end.Sub(v.now()).Round(time.Second)}
	})
	if s.Reachable = err == nil; !s.Reachable {
		s.Problem = err.Error()
	}
	return certificate
}

func (v *clusterView) askReady(ctx context.Context, s *controlapi.Server, saw func(*tls.ConnectionState)) error {
	config := rest.CopyConfig(v.config)
	config.Host = "https://" + s.Address
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return err
	}
	defer client.CloseIdleConnections()
	if _, err := get(ctx, client, config.Host+"/readyz", saw); err != nil {
		return err
	}
	body, err := get(ctx, client, config.Host+"/version", saw)
	if err != nil {
		return err
	}
	var info version.Info
	if err := json.Unmarshal(body, &info); err != nil {
		return fmt.Errorf("version: %w", err)
	}
	s.Version = info.GitVersion
	return nil
}

func get(ctx context.Context, client *http.Client, url string, saw func(*tls.ConnectionState)) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if saw != nil {
		saw(resp.TLS)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, resp.Status)
	}
	return body, err
}

// certificates reads the certificates from this server's files.
func (v *clusterView) certificates() ([]controlapi.Certificate, error) {
	files, err := pki.Expiries(v.tls)
	var all []controlapi.Certificate
	for _, c := range files {
		all = append(all, controlapi.Certificate{
			Name: c.Name, Node: v.node, Issuer: v.issuer(c), CA: c.CA,
			Expires: c.NotAfter, Left: c.NotAfter.Sub(v.now()).Round(time.Second),
		})
	}
	return all, err
}

// issuer returns the name of the CA that signed the certificate, "" if the file cannot be read.
func (v *clusterView) issuer(c pki.Expiry) string {
	all, err := cert.CertsFromFile(pki.PairFile(v.tls, c.Name))
	if err != nil {
		all, err = cert.CertsFromFile(pki.CertFile(v.tls, c.Name))
	}
	if err != nil {
		return ""
	}
	return all[0].Issuer.CommonName
}

// allCertificates returns all certificates, the CAs first. While the CAs are replaced, there are two of each: the one that
// signs, and after it the one that is only trusted.
func (v *clusterView) allCertificates() ([]controlapi.Certificate, error) {
	all, err := v.certificates()
	for _, c := range slices.Clone(all) {
		if !c.CA {
			continue
		}
		bundle, err := cert.CertsFromFile(pki.CertFile(v.tls, c.Name))
		if err != nil {
			return all, fmt.Errorf("CA %s: %w", c.Name, err)
		}
		for _, other := range bundle {
			if other.Subject.CommonName == c.Issuer {
				continue
			}
			all = append(all, controlapi.Certificate{
				Name: c.Name, Node: v.node, Issuer: other.Issuer.CommonName, CA: true, Idle: true,
				Expires: other.NotAfter, Left: other.NotAfter.Sub(v.now()).Round(time.Second),
			})
		}
	}
	rank := func(c controlapi.Certificate) string {
		return fmt.Sprintf("%v %s %v", !c.CA, c.Name, c.Idle)
	}
	slices.SortFunc(all, func(a, b controlapi.Certificate) int { return strings.Compare(rank(a), rank(b)) })
	return all, err
}
