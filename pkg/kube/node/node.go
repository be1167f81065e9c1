// Package node runs the parts of Kubernetes that each node needs, in one process: the kubelet, kube-proxy in nftables
// mode, the pod network, local volumes, NetworkPolicies, and the tunnels by which the apiservers reach the node.
//
// They all reach the cluster through the node's own balancer, which knows every server.
//
// Pods belong to containerd's shims. They keep running when this process ends, and the kubelet finds them again when it starts.
// The components register themselves globally and cannot run twice in a process. So if one ends, Run returns, and the supervisor
// starts the process anew.
package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/addons/netpol"
	"github.com/cairn-os/cairn/pkg/kube/addons/storage"
	"github.com/cairn-os/cairn/pkg/kube/foreignimage"
	"github.com/cairn-os/cairn/pkg/kube/kubeconfig"
	"github.com/cairn-os/cairn/pkg/kube/offline"
	"github.com/cairn-os/cairn/pkg/kube/podnet"
	"github.com/cairn-os/cairn/pkg/kube/servicenet"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// Options describe the node and say where its files are.
type Options struct {
	Name     string
	Role     membership.Role
	Labels   map[string]string // set when the node registers, and kept
	Taints   []corev1.Taint    // set when the node registers, and kept
	NodeIPs  []netip.Addr      // the addresses to use, one per family; empty: those of the default routes
	Settings membership.Settings

	Interface   string   // whose addresses to use where NodeIPs has none; "": any
	ExternalIPs []string // for the Node's status

	Server  string   // host:port by which the machine joined; empty on the first server
	Servers []string // host:port of the apiservers known when it joined

	KubeletArgs []string // name=value, over everything else
	ProxyArgs   []string

	Record offline.Keep // what the disk keeps for a start without a server

	Firewall  config.Firewall
	HubPort   int    // no Service or pod gets it; 0: this machine is no hub
	Inherited []byte // see declared.Declaration

	TLSDir       string // see pki and nodecert
	RunDir       string // generated configuration, not durable
	StateDir     string // what is remembered across reboots
	KubeletDir   string
	LogDir       string // of pods
	StaticPodDir string
	Containerd   string // its socket
	StoreSocket  string // the admin socket; empty on a machine without a store of the cluster's own
	CNIConfDir   string
	ResolvConf   string

	ClockFloor time.Time      // see pki.Options
	Problems   *problem.Board // may be nil

	ExtendTimeout func(time.Duration) // gives the node so much more time to become ready
}

// DefaultOptions returns the options for the node of a server.
func DefaultOptions(name string) Options {
	return Options{
		Name:         name,
		Role:         membership.Server,
		Settings:     membership.DefaultSettings(),
		TLSDir:       layout.ServerTLSDir,
		RunDir:       layout.NodeRunDir,
		StateDir:     layout.NodeDir,
		KubeletDir:   "/var/lib/kubelet",
		LogDir:       "/var/log/pods",
		StaticPodDir: layout.StaticPodDir,
		Containerd:   layout.ContainerdSocket,
		CNIConfDir:   "/etc/cni/net.d",
		ResolvConf:   "/etc/resolv.conf",
	}
}

// Kubeconfig returns the path of the configuration for clients that only real servers may answer.
func (o Options) Kubeconfig() string { return filepath.Join(o.RunDir, pki.KubeletClient+".kubeconfig") }

// KubeconfigOf returns the path of the configuration for clients that the node's record answers while no server does.
func (o Options) KubeconfigOf(a offline.Audience) string {
	return filepath.Join(o.RunDir, "offline-"+string(a)+".kubeconfig")
}

func (o Options) prepare() error {
	c := kubeconfig.Client{
		Server: "https://" + layout.OwnBalancer(), CAFile: pki.CertFile(o.TLSDir, pki.ServerCA),
		PairFile: pki.PairFile(o.TLSDir, pki.KubeletClient), User: pki.KubeletClient,
	}
	errs := []error{c.WriteReference(o.Kubeconfig()), offline.RegisterProvider()}
	for _, a := range []offline.Audience{offline.Kubelet, offline.Network} {
		c.Provider = a.Provider(o.RunDir)
		errs = append(errs, c.WriteReference(o.KubeconfigOf(a)))
	}
	return errors.Join(errs...)
}

// Run runs the node until ctx ends. Pods keep running. It calls ready once pods can start: the kubelet is healthy, and has told the
// cluster that the node is Ready. Run returns an error if a part ends by itself.
func Run(ctx context.Context, log *slog.Logger, o Options, ready func() error) error {
	addresses, err := nodeaddress.Candidates(o.Interface, o.NodeIPs...)
	if err != nil {
		return err
	}
	n := &node{Options: o, log: log, begin: time.Now(), admitted: make(chan struct{})}
	if n.addresses, err = nodeaddress.Choose(addresses, o.Settings.PodCIDRs); err != nil {
		return err
	}
	if err := n.prepare(); err != nil {
		return err
	}
	if n.client, err = newClient(n.Kubeconfig()); err != nil {
		return err
	}
	if n.network, err = newClient(n.KubeconfigOf(offline.Network)); err != nil {
		return err
	}
	klog.SetLogFilter(podSourceDelay(func() { n.awaitKubeletsNode(ctx) })) // while nothing logs yet
	n.policies = &netpol.Enforcer{Node: n.Name, Client: n.network}
	n.storage = storage.NewKeeper(ctx, n.storageOptions()) // while no goroutine uses a client yet
	if n.balancer, err = n.newBalancer(); err != nil {
		return err
	}
	if err := podnet.Restore(n.podNetwork()); err != nil {
		log.Warn("pod network of the last start not restored", "error", err)
	}
	n.offline = offline.New(n.offlineOptions())
	go n.awaitServer(ctx)
	return runParts(ctx, n.parts(ready))
}

// node is a running node.
type node struct {
	Options
	log       *slog.Logger
	begin     time.Time            // when it started
	client    kubernetes.Interface // only servers answer it
	network   kubernetes.Interface // the record answers it while no server does
	offline   *offline.Keeper
	balancer  *balancer.Balancer
	admitted  chan struct{} // see awaitServer
	policies  *netpol.Enforcer
	storage   *storage.Keeper
	addresses []netip.Addr // the primary one of each family
	servers   servers
	renewing  sync.Mutex // held while an agent's certificates are renewed
}

// parts returns everything that runs until the node stops.
func (n *node) parts(ready func() error) map[string]func(context.Context) error {
	parts := map[string]func(context.Context) error{
		"balancer":     n.balancer.Run,
		"servers":      func(ctx context.Context) error { return followServers(ctx, n.log, n.client, n.setServers) },
		"tunnel":       n.runTunnel,
		"kubelet":      n.runKubelet,
		"kube-proxy":   n.afterAnswer(n.runProxy),
		"pod network":  n.afterAnswer(func(ctx context.Context) error { return podnet.Run(ctx, n.podNetwork()) }),
		"services":     n.afterAnswer(n.runServiceNetwork),
		"declarations": n.afterServer(n.declare),
		"format":       n.afterServer(n.declareFormat),
		"addons":       n.afterServer(n.runAddons),
		"policies":     n.afterAnswer(n.runPolicies),
		"offline":      n.offline.Run,
		"timeout":      n.postponeReadiness,
		"address":      n.keepAddress,
		"tokens":       n.keepTokens,
		"trash":        n.sweepTrash,
		"images":       n.afterServer(foreignimage.Watcher{Node: n.Name, Containerd: n.Containerd, API: n.client, Log: n.log}.Run),
		"readiness": func(ctx context.Context) error {
			if err := n.awaitReady(ctx); err != nil {
				return err
			}
			if err := ready(); err != nil {
				return fmt.Errorf("notify readiness: %w", err)
			}
			<-ctx.Done()
			return nil
		},
	}
	if !n.Firewall.Disabled {
		parts["firewall"] = n.afterAnswer(n.keepFirewall)
	}
	if n.Role == membership.Agent {
		parts["certificates"] = n.keepCertificates
		parts["CA rotation"] = n.followCAs
		parts["membership"] = n.keepMembership
		parts["search"] = n.searchServers
		parts["workloads"] = n.serveWorkloads
	}
	return parts
}

// afterServer delays part until an API server answers. Without one the parts have little to do. On the only server of a cluster they
// would also slow down the start of the API server.
func (n *node) afterServer(part func(context.Context) error) func(context.Context) error {
	return n.after(nil, part)
}

// afterAnswer delays part until an API server answers, or the record in its place.
func (n *node) afterAnswer(part func(context.Context) error) func(context.Context) error {
	return n.after(n.offline.Offline(), part)
}

func (n *node) after(orElse <-chan struct{}, part func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-ctx.Done():
			return nil
		case <-orElse:
		case <-n.admitted:
		}
		return part(ctx)
	}
}

// awaitServer closes admitted once an API server answers. In a new cluster it also waits until nodes have their rights. A node
// with a record waits until it is accepted, because it does better on its record than with a server that refuses it.
func (n *node) awaitServer(ctx context.Context) {
	if retry.Poll(ctx, serverPause, func(ctx context.Context) bool {
		if !serverReady(n.balancer) {
			return false
		}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		_, err := n.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{Limit: 1})
		return err == nil || !apierrors.IsForbidden(err) && !n.offline.HasRecord()
	}) == nil {
		close(n.admitted)
	}
}

// serverPause is how often the node looks for an API server.
const serverPause = 100 * time.Millisecond

func serverReady(b *balancer.Balancer) bool {
	return slices.ContainsFunc(b.Servers(), func(s balancer.Server) bool { return s.State == balancer.Ready })
}

func (n *node) runServiceNetwork(ctx context.Context) error {
	return servicenet.Run(ctx, servicenet.Options{Client: n.network, Addresses: n.addresses, Networks: n.Settings.ServiceCIDRs, HubPort: n.HubPort, Log: n.log})
}

func (n *node) podNetwork() podnet.Options {
	return podnet.Options{
		Node: n.Name, Settings: n.Settings, Client: n.network, NodeIPs: n.addresses, StateDir: n.StateDir,
		CNIConfDir: n.CNIConfDir, Log: n.log, Problems: n.Problems,
	}
}

// runParts runs all parts until ctx or one of them ends. Then it waits for the others, each time at most 3 s.
func runParts(ctx context.Context, parts map[string]func(context.Context) error) error {
	stopping := ctx
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type end struct {
		name string
		err  error
	}
	ends := make(chan end, len(parts))
	for name, run := range parts {
		go func() { ends <- end{name, run(ctx)} }()
	}
	var first error
	grace := time.Duration(-1)
	for left := len(parts); left > 0; left-- {
		var late <-chan time.Time
		if grace > 0 {
			late = time.After(grace)
		}
		select {
		case e := <-ends:
			if stopping.Err() == nil && first == nil {
				if e.err == nil {
					e.err = errors.New("returned without being asked to")
				}
				first = fmt.Errorf("%s ended: %w", e.name, e.err)
			}
		case <-late:
			return first
		}
		cancel()
		grace = 3 * time.Second
	}
	return first
}

// keepAddress returns an error when the machine has lost an address that the kubelet announces: only a new start changes that.
func (n *node) keepAddress(ctx context.Context) error {
	return nodeaddress.Watch(ctx, n.addresses, n.Interface, n.NodeIPs...)
}

// awaitReady waits until the kubelet is healthy and the cluster shows the node as Ready, by a report made since the start.
func (n *node) awaitReady(ctx context.Context) error {
	return retry.Poll(ctx, 200*time.Millisecond, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		if Alive(ctx) != nil {
			return false
		}
		own, err := n.client.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
		return err == nil && reportedReady(own, n.begin, time.Now()) == corev1.ConditionTrue
	})
}

// reportedReady returns the status of the Ready condition that the kubelet has reported since begin, or Unknown. The cluster may still
// have a report from before a reboot.
func reportedReady(n *corev1.Node, begin, now time.Time) corev1.ConditionStatus {
	for _, c := range n.Status.Conditions {
		// Heartbeats are in whole seconds. If the clock was set back since begin, times cannot be compared. Round drops the
		// monotonic clock.
		fresh := !c.LastHeartbeatTime.Time.Before(begin.Truncate(time.Second)) || now.Round(0).Before(begin.Round(0))
		if c.Type == corev1.NodeReady && fresh {
			return c.Status
		}
	}
	return corev1.ConditionUnknown
}

// Alive returns an error if the kubelet of this machine does not answer. It needs neither an API server nor containerd.
func Alive(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d/healthz", healthzPort), nil)
	if err != nil {
		return err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("the kubelet's health: %s", res.Status)
	}
	return nil
}
