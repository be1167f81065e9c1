package join

import (
	"context"
	"crypto/ecdsa"
	"crypto/subtle"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
)

// The user and the group that a bootstrap certificate names.
const (
	BootstrapUserPrefix = "cairn:join:" // and the node's name
	BootstrapGroup      = "cairn:joining"
)

func sameText(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// admit decides about a request whose sender knows the token's secret, and makes the answer. It changes the cluster last:
// first it uses up a one-time token, then it gives the name away. If the server ends in between, the same machine can use
// the token again.
func (s *Server) admit(ctx context.Context, o *opened) (*answer, error) {
	if o.problem != nil {
		return nil, o.problem
	}
	now := s.Now()
	if err := s.checkRequest(o, now); err != nil {
		return nil, err
	}
	settings, err := LoadSettings(ctx, s.Client)
	if err != nil {
		return nil, err
	}
	q := o.request
	if err := checkSettings(settings, q.Settings); err != nil {
		return nil, err
	}
	c := claim{record{NodeRecord: NodeRecord{Name: q.Node, Identity: o.identity, Role: q.Role, Joined: now}}, o.token.Role, now}
	if q.Role == membership.Server {
		// A machine with a server's token is trusted. An agent's addresses are recorded once somebody checked them.
		c.Addresses = plainAddresses(q.Addresses)
	}
	if settings.Flannel != "none" && q.Role != membership.Witness {
		if err := s.checkAddresses(ctx, c, nodeAddresses(q.Addresses, settings)); err != nil {
			return nil, err
		}
	}
	if q.Role == membership.Server {
		if err := s.checkRotation(ctx); err != nil {
			return nil, err
		}
	}
	a, err := s.material(ctx, q.Role, q.Node, q.CSR, settings)
	if err != nil {
		return nil, err
	}
	have, err := getRecord(ctx, s.Client, q.Node)
	if err != nil {
		return nil, err
	}
	if err := s.checkRemovals(ctx, o, have); err != nil {
		return nil, err
	}
	if _, err := s.decide(ctx, c, have); err != nil {
		return nil, err
	}
	if o.token.Once {
		if err := consume(ctx, s.Client, o.token.ID, o.use(), now); err != nil {
			return nil, err
		}
	}
	a.TokenRole = membership.Role(o.token.Role)
	return a, s.take(ctx, c)
}

// use returns what a one-time token is used for.
func (o *opened) use() use { return use{o.identity, o.request.Node, o.request.Role} }

// checkRequest checks what the server can judge without asking the cluster.
func (s *Server) checkRequest(o *opened, now time.Time) error {
	q, t := o.request, o.token
	if t.expired(now) {
		return refuse(CodeExpired, "the token %s expired at %s: create another with \"cairnctl token create\"", t.ID, stamp(t.Expires))
	}
	if !q.Role.Known() {
		return refuse(CodeRequest, "the role %q is not server, agent or witness", logged(string(q.Role)))
	}
	if err := checkNodeName(q.Node); err != nil {
		return err
	}
	if err := t.admits(q.Node, q.Role); err != nil {
		return err
	}
	if err := t.used(o.use(), now); err != nil {
		return err
	}
	if q.Role == membership.Server && (q.Settings == nil || q.Settings.Datastore == "") {
		return refuse(CodeRequest, "the machine asks to be a server and does not say where it keeps Kubernetes' state: give it the servers' release")
	}
	if skew := now.Sub(q.Time); skew.Abs() > maxSkew {
		return &skewError{machine: q.Time, server: now}
	}
	if q.Role == membership.Witness {
		return nil // runs nothing of Kubernetes
	}
	return checkVersion(s.Version, q.Version)
}

// skewError says that the clocks of the machine and the server are apart.
type skewError struct{ machine, server time.Time }

func (e *skewError) Error() string {
	return fmt.Sprintf("the clocks differ: this machine's says %s, the server's %s. Set the one that is wrong, or give it a time server (cairn.ntp_servers)",
		stamp(e.machine), stamp(e.server))
}

// checkRotation makes a server wait while the cluster's CAs are replaced.
func (s *Server) checkRotation(ctx context.Context) error {
	_, err := s.Client.CoreV1().Secrets(Namespace).Get(ctx, RotationName, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("look for a rotation of the CAs: %w", err)
	}
	return &later{error: errors.New("the cluster's CAs are being replaced, and no server can join until that is done; " +
		"\"cairnctl cluster status\" on a server says what it waits for; a server that is to join anew must be removed first, " +
		"with \"kubectl delete node NAME\", and then needs a new token")}
}

// checkVersion refuses a machine whose Kubernetes is newer than the apiserver's by more than a patch, which a kubelet must
// not be (https://kubernetes.io/releases/version-skew-policy/).
func checkVersion(server, machine string) error {
	have, err := version.ParseGeneric(server)
	if err != nil {
		return fmt.Errorf("own version of Kubernetes: %w", err)
	}
	want, err := version.ParseGeneric(machine)
	if err != nil {
		return refuse(CodeRequest, "the machine's version of Kubernetes, %q, cannot be read", logged(machine))
	}
	if want.Major() > have.Major() || (want.Major() == have.Major() && want.Minor() > have.Minor()) {
		return refuse(CodeVersion, "this machine has Kubernetes %s, newer than the server's %s: upgrade the servers first, or install the servers' release here",
			logged(machine), server)
	}
	return nil
}

func checkSettings(cluster membership.Settings, own *membership.Settings) error {
	if own == nil {
		return nil
	}
	all := cluster.Conflicts(*own)
	if i := slices.IndexFunc(all, func(c membership.Conflict) bool { return c.Key == membership.KeyDatastore }); i >= 0 {
		return refuse(CodeSettings, "%v: all servers of a cluster keep its state in one place; give this machine the cairn.datastore that the others have, or none if they have none", all[i])
	}
	if len(all) > 0 {
		return refuse(CodeSettings, "%v: settings of a cluster are fixed when it begins; remove the key here, or give it the cluster's value", all[0])
	}
	return nil
}

// material makes what the machine gets. It changes nothing in the cluster.
func (s *Server) material(ctx context.Context, role membership.Role, node string, csr []byte, settings membership.Settings) (*answer, error) {
	servers, err := s.servers(ctx)
	if err != nil {
		return nil, err
	}
	a := &answer{Settings: settings, Servers: servers, Files: make(map[string][]byte)}
	if a.Certificate, err = s.certificate(role, node, csr); err != nil {
		return nil, err
	}
	for _, f := range filesFor(role) {
		path := filepath.Join(s.TLSDir, f.name)
		if f.name == encryptionName {
			path = s.EncryptionFile
		}
		data, err := os.ReadFile(path)
		if f.optional {
			if _, damaged := cert.ParseCertsPEM(data); err != nil || damaged != nil {
				continue
			}
		} else if err != nil {
			return nil, fmt.Errorf("read what a %s gets: %w", role, err)
		}
		a.Files[f.name] = data
	}
	if role != membership.Agent && s.StorePeers != nil {
		if a.StorePeers, err = s.StorePeers(ctx); err != nil {
			return nil, fmt.Errorf("ask for the store's members: %w", err)
		}
	}
	return a, nil
}

// certificate signs the machine's request: for an agent the bootstrap certificate, for others the store's.
func (s *Server) certificate(role membership.Role, node string, der []byte) ([]byte, error) {
	csr, err := x509.ParseCertificateRequest(der)
	if err == nil {
		err = csr.CheckSignature()
	}
	if err != nil {
		return nil, refuse(CodeRequest, "the certificate request cannot be read: %v", err)
	}
	if _, ok := csr.PublicKey.(*ecdsa.PublicKey); !ok {
		return nil, refuse(CodeRequest, "the certificate request is for a key of type %T, not ECDSA", csr.PublicKey)
	}
	o := s.PKI()
	ca, r, life := pki.StoreCA, pki.StoreRequest(node), o.Life
	switch role {
	case membership.Witness:
		r = pki.StoreWitnessRequest(node)
	case membership.Agent:
		ca, r, life = pki.ClientCA, pki.ClientRequest(BootstrapUserPrefix+node, BootstrapGroup), bootstrapLife
	}
	r.Life, r.Now, r.Floor = life, o.Now, o.Floor
	return pki.SignRequest(s.TLSDir, ca, csr, r)
}

// servers returns host:port of all apiservers. Right after a cluster began there may be none; the machine knows the one that
// it asks.
func (s *Server) servers(ctx context.Context) ([]string, error) {
	l, err := s.Client.DiscoveryV1().EndpointSlices(corev1.NamespaceDefault).List(ctx, metav1.ListOptions{
		LabelSelector: discoveryv1.LabelServiceName + "=kubernetes",
	})
	if err != nil {
		return nil, fmt.Errorf("list servers: %w", err)
	}
	var all []string
	for _, slice := range l.Items {
		for _, p := range slice.Ports {
			if p.Name == nil || *p.Name != "https" || p.Port == nil {
				continue
			}
			for _, e := range slice.Endpoints {
				for _, address := range e.Addresses {
					all = append(all, net.JoinHostPort(address, strconv.Itoa(int(*p.Port))))
				}
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}
