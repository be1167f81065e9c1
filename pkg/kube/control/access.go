package control

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/control/access"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/kube/kubeconfig"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

// longestAccess bounds the life of an operator's certificate.
const longestAccess = 365 * 24 * time.Hour

const (
	// adminsGroup has the role cluster-admin by a binding.
	adminsGroup = "cairn:admins"
	// mastersGroup is the group whose members may do everything, whatever RBAC says.
	mastersGroup = "system:masters"
)

// reservedName reports whether a user or a group belongs to the cluster's own parts.
func reservedName(name string) bool {
	return strings.HasPrefix(name, "system:") || strings.HasPrefix(name, join.BootstrapUserPrefix) || name == join.BootstrapGroup
}

// listKubeconfigs returns the records, and marks those whose CA is not trusted any more.
func (op *operator) listKubeconfigs(r *http.Request) (any, error) {
	trusted, err := cert.CertsFromFile(op.options.ca(pki.ClientCA))
	if err != nil {
		return nil, fmt.Errorf("CA of clients: %w", err)
	}
	all, err := access.List(r.Context(), op.client)
	for i, k := range all {
		all[i].CAReplaced = !slices.ContainsFunc(trusted, func(ca *x509.Certificate) bool { return ca.Subject.CommonName == k.CA })
	}
	return all, err
}

func (op *operator) revokeKubeconfigs(r *http.Request) (any, error) {
	var request controlapi.RevokeRequest
	if err := decode(r, &request); err != nil {
		return nil, err
	}
	revoked, err := access.Revoke(r.Context(), op.client, request, time.Now())
	for _, k := range revoked {
		op.log.Info("kubeconfig revoked", "id", k.ID, "user", k.User)
	}
	return revoked, err
}

// kubeconfig makes a client configuration with a new certificate. It records that first, so that each one can be revoked.
func (op *operator) kubeconfig(ctx context.Context, r controlapi.KubeconfigRequest) (yamlText, error) {
	if err := op.checkAccess(r); err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("key of %s: %w", r.User, err)
	}
	keyPEM, err := keyutil.MarshalPrivateKeyToPEM(key)
	if err != nil {
		return nil, fmt.Errorf("key of %s: %w", r.User, err)
	}
	o := op.options
	certificate, err := pki.Sign(o.tls(), pki.ClientCA, key.Public(), pki.Request{
		User: r.User, Groups: r.Groups, Units: []string{access.Unit}, Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		Life: r.TTL, Floor: o.ClockFloor,
	})
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(o.ca(pki.ServerCA))
	if err != nil {
		return nil, fmt.Errorf("CA of servers: %w", err)
	}
	signed, err := cert.ParseCertsPEM(certificate)
	if err != nil {
		return nil, fmt.Errorf("certificate of %s: %w", r.User, err)
	}
	record, err := access.Record(ctx, op.client, signed[0], time.Now())
	if err != nil {
		return nil, err
	}
	log := op.log.Info
	if slices.Contains(r.Groups, mastersGroup) {
		log = op.log.Warn // RBAC does not limit this one
	}
	log("kubeconfig issued", "id", record.ID, "user", r.User, "groups", r.Groups, "life", r.TTL)
	file := kubeconfig.Embedded{Server: r.Server, User: r.User, CA: ca, Cert: certificate, Key: keyPEM}
	if r.Server == "" {
		file.Server, file.Others = op.serverURLs()
	}
	return file.Bytes()
}

// serverURLs returns the URL that a kubeconfig uses first: the virtual IP's, or else this server's. If that is not the only one, it also
// returns the URL of each server by its name. The addresses are from the servers' records, which no agent can write.
func (op *operator) serverURLs() (first string, each map[string]string) {
	o := op.options
	own := o.addresses[0]
	each = map[string]string{o.Node: serverURL(own, o.Port)}
	for _, node := range op.nodes.names() {
		if addresses := op.nodes.addresses(node); node != o.Node && op.nodes.isServer(node) && len(addresses) > 0 {
			sameFamily := slices.IndexFunc(addresses, func(a netip.Addr) bool { return a.Is4() == own.Is4() })
			each[node] = serverURL(addresses[max(sameFamily, 0)], o.Port)
		}
	}
	switch {
	case o.VirtualIP.IsValid():
		return serverURL(o.VirtualIP, o.Port), each
	case len(each) == 1:
		return each[o.Node], nil
	}
	return each[o.Node], each
}

// checkAccess checks the request. It refuses the identities of the cluster's own parts: nobody could tell a person with such a certificate
// from them.
func (op *operator) checkAccess(r controlapi.KubeconfigRequest) error {
	bad := func(format string, args ...any) error { return refuse(http.StatusBadRequest, format, args...) }
	switch {
	case r.User == "" || len(r.User) > 64 || !table.Plain(r.User):
		return bad("a user name has 1 to 64 characters, and no control characters")
	case reservedName(r.User):
		return bad("user %q: such names belong to the cluster's own parts", r.User)
	case r.TTL < time.Minute || r.TTL > longestAccess:
		return bad("a certificate can live from 1m to %s, not %s", longestAccess, r.TTL)
	}
	for _, g := range r.Groups {
		if g == "" || len(g) > 64 || !table.Plain(g) {
			return bad("a group's name has 1 to 64 characters, and no control characters")
		}
		if reservedName(g) && g != mastersGroup {
			return bad("group %q: such groups belong to the cluster's own parts; %s may do everything", g, adminsGroup)
		}
	}
	if r.Server == "" {
		return nil
	}
	u, err := url.Parse(r.Server)
	if err != nil || u.Scheme != "https" || u.Host == "" {
		return bad("server %q: must be a URL such as %s", r.Server, serverURL(op.options.addresses[0], op.options.Port))
	}
	return nil
}
