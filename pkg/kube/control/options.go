package control

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/component-base/version"
	kubeletclient "k8s.io/kubernetes/pkg/kubelet/client"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/imagecache"
	"github.com/cairn-os/cairn/pkg/kube/kubeconfig"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/problem"
	storeadmin "github.com/cairn-os/cairn/pkg/store/storeapi"
)

// Options describe the server and its cluster, and say where its files are.
type Options struct {
	Node     string              // name of the machine's own node
	Settings membership.Settings // the same on all servers
	Joined   bool                // another server founded the cluster, and gave this one its CAs and keys
	Identity string              // of the machine, see join.Identity; empty: the cluster gets no record of it
	// FormerIdentities are those of membership.Membership.
	FormerIdentities []string

	Interface  string        // whose addresses to use where NodeIPs has none; "": any
	NodeIPs    []netip.Addr  // the machine's addresses to use, at most one per family; empty: the one of the default route
	SANs       []string      // further names and addresses of the apiserver
	VirtualIP  netip.Addr    // the leading server has it; not valid: there is none
	Life       time.Duration // of leaf certificates; 0: see pki.Options
	ClockFloor time.Time     // see pki.Options

	Arguments   Arguments // of the operator; they follow Cairn's own
	Audit       bool      // log who changed what, and who read a Secret
	CIS         bool      // pass the automated checks of the CIS Kubernetes Benchmark; needs Audit
	PodSecurity string    // level for namespaces without a label: privileged, baseline or restricted

	Store           string // URL of the etcd-compatible endpoint
	StoreSocket     string // of the store's operator; empty: the data are not in Cairn's own store
	Etcd            Etcd   // used instead of Store when it names servers
	Port            int
	DataDir         string // certificates and keys, durable
	RunDir          string // generated configuration, not durable
	AuditDir        string
	AdminKubeconfig string
	AdminSocket     string

	Images *imagecache.Cache // may be nil

	Kubernetes string // the version that runs: v1.36.4
	Trial      Trial  // zero: this release is not on trial

	HubPort int // on which this server is a hub; 0: it is none

	Founding    *Founding      // nil on a server that joined
	Tunnels     bool           // the apiserver reaches nodes and pods through connections that the nodes open
	Controllers []Controller   // Cairn's own, beside those of Kubernetes
	Split       http.Handler   // answers at split.Path; may be nil
	Extension   Extension      // may be nil
	Status      func(string)   // reports what the control plane waits for; may be nil
	Problems    *problem.Board // gets what is wrong; may be nil

	addresses     []netip.Addr // of the machine, the one to advertise first; Run finds them
	emulated      string       // Kubernetes version that the API server behaves as, 1.35; empty: its own; Run finds it
	auditInMemory bool         // the disk has no room for the audit log; Run finds it
	listen        netip.Addr   // the apiserver listens on; tests of several servers on one machine set it
	lease         leaseTimes   // zero: those of a node
}

// Founding is what the first server puts into its new cluster.
type Founding struct {
	Token      string // cairn.token of its configuration; may be empty
	AgentToken string // cairn.agent_token; the same
	// Follow is called at each start once the cluster has its settings, which may be older than this server's. It may be nil.
	Follow func(context.Context, kubernetes.Interface) error
}

// Controller works on the cluster's objects, on one server at a time. Run works until its context ends. If it returns earlier, it is
// called again after a pause. It returns ErrHandOver to make another server lead.
type Controller struct {
	Name string
	Run  func(context.Context, kubernetes.Interface) error
}

// Extension runs on every server, beside the API server.
type Extension interface {
	// Install may add APIs to the server, and ask for informers, which the server starts. The last argument says how to reach kubelets. It is
	// called first.
	Install(*genericapiserver.GenericAPIServer, informers.SharedInformerFactory, kubeletclient.KubeletClientConfig) error
	// Run is called once the control plane is ready, and works until its context ends.
	Run(ctx context.Context, admin *rest.Config) error
	// Diagnose returns what is wrong with the objects that it is in charge of, and with pods. It may be called before Run.
	Diagnose(ctx context.Context, admin *rest.Config) problem.List
}

// ErrHandOver is returned by a controller that cannot do its work on this server: another one must lead.
var ErrHandOver = errors.New("another server must lead the controllers")

// errBeginAnew is returned by a controller that wants all controllers to start again on this server.
var errBeginAnew = errors.New("the controllers must begin anew")

// DefaultOptions returns the options for a server whose node has that name.
func DefaultOptions(node string) Options {
	return Options{
		Node:            node,
		Settings:        membership.DefaultSettings(),
		Store:           "unix://" + layout.StoreSocket,
		StoreSocket:     storeadmin.Socket,
		Port:            layout.APIPort,
		DataDir:         layout.ServerDir,
		RunDir:          layout.RunDir + "/control",
		AuditDir:        "/var/log/cairn",
		PodSecurity:     "baseline",
		AdminKubeconfig: kubeconfig.Admin,
		AdminSocket:     layout.ControlSocket,
		Kubernetes:      version.Get().GitVersion,
		Tunnels:         true,
	}
}

func (o Options) tls() string                     { return filepath.Join(o.DataDir, "tls") }
func (o Options) pair(name string) string         { return pki.PairFile(o.tls(), name) }
func (o Options) ca(name string) string           { return pki.CertFile(o.tls(), name) }
func (o Options) encryption() string              { return filepath.Join(o.DataDir, "encryption.yaml") }
func (o Options) runtime(name string) string      { return filepath.Join(o.RunDir, name) }
func (o Options) egressSocket() string            { return o.runtime("egress.sock") }
func (o Options) componentConfig(n string) string { return o.runtime(n + ".kubeconfig") }

func (o Options) tokenKeys() join.Keys {
	return join.Keys{TLSDir: o.tls(), EncryptionFile: o.encryption()}
}

// url is that of the own API server, for the own parts.
func (o Options) url() string {
	if o.listen.IsValid() {
		return serverURL(o.listen, o.Port)
	}
	return serverURL(netip.AddrFrom4([4]byte{127, 0, 0, 1}), o.Port)
}

// datastore is where the cluster's data are.
func (o Options) datastore() Etcd {
	if len(o.Etcd.Servers) > 0 {
		return o.Etcd
	}
	return Etcd{Servers: []string{o.Store}}
}

func (o Options) ownStore() ownStore {
	if len(o.Etcd.Servers) > 0 {
		return ""
	}
	return ownStore(o.StoreSocket)
}

func serverURL(a netip.Addr, port int) string {
	return fmt.Sprintf("https://%s", netip.AddrPortFrom(a, uint16(port)))
}

func (o Options) say(message string) {
	if o.Status != nil {
		o.Status(message)
	}
}

func (o Options) pki() pki.Options {
	return pki.Options{
		Dir: o.tls(), Node: o.Node, Addresses: o.addresses, SANs: slices.Concat(nodeaddress.Names(o.Node), o.SANs), ServiceIP: o.Settings.ServiceIP(),
		ClusterDomain: o.Settings.ClusterDomain, Life: o.Life, Joined: o.Joined, Floor: o.ClockFloor,
	}
}
