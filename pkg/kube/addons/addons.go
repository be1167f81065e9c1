// Package addons joins the add-ons: what a cluster needs beside Kubernetes to be of use. None of them is a pod but Traefik.
//
//	dns        names in pods                     the process dns, on each node
//	storage    the storage class local-path      the process node, and the server that leads the controllers
//	netpol     NetworkPolicies                   the process node
//	metrics    the metrics API                   each API server
//	deploy     the manifests directory           the process control, on each server
//	servicelb  Services of type LoadBalancer     the server that leads the controllers
//	virtualip  an address that moves             the same
//	helm       HelmCharts                        the same
//	ingress    Traefik's HelmChart               the same
//
// The folder objects has what each add-on needs in the cluster. The leading server applies that, or deletes it if the add-on is off.
package addons

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"text/template"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	kubeletclient "k8s.io/kubernetes/pkg/kubelet/client"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/addons/bundled"
	"github.com/cairn-os/cairn/pkg/kube/addons/deploy"
	"github.com/cairn-os/cairn/pkg/kube/addons/enabled"
	"github.com/cairn-os/cairn/pkg/kube/addons/helm"
	"github.com/cairn-os/cairn/pkg/kube/addons/ingress"
	"github.com/cairn-os/cairn/pkg/kube/addons/metrics"
	"github.com/cairn-os/cairn/pkg/kube/addons/netpol"
	"github.com/cairn-os/cairn/pkg/kube/addons/servicelb"
	"github.com/cairn-os/cairn/pkg/kube/addons/storage"
	"github.com/cairn-os/cairn/pkg/kube/addons/virtualip"
	"github.com/cairn-os/cairn/pkg/kube/control"
	"github.com/cairn-os/cairn/pkg/kube/diagnosis"
	"github.com/cairn-os/cairn/pkg/kube/podsecurity"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

//go:embed objects
var objects embed.FS

// Server is the add-ons of one server. It is a control.Extension.
type Server struct {
	Cluster  config.Cluster
	Settings membership.Settings
	Node     string // this server's name
	Dir      string // holds manifests/ and static/
	Log      *slog.Logger
	// Registries returns the machine's settings as they are now.
	Registries func() config.Registries

	metrics    *metrics.Server // nil if it is off
	balancer   *servicelb.Controller
	volumes    *storage.Controller
	namespaces cache.SharedIndexInformer
	nodes      cache.SharedIndexInformer
	dynamic    dynamic.Interface
	applier    *deploy.Applier
	started    chan struct{} // closed when the two above are set
}

// Install adds the metrics API to the API server. The add-ons share its informers, which cost no further memory.
func (s *Server) Install(server *genericapiserver.GenericAPIServer, shared informers.SharedInformerFactory, kubelets kubeletclient.KubeletClientConfig) (err error) {
	s.started = make(chan struct{})
	s.namespaces = shared.Core().V1().Namespaces().Informer()
	s.nodes = shared.Core().V1().Nodes().Informer()
	s.balancer = servicelb.New(shared, s.virtualIP(), slices.Concat(s.Settings.PodCIDRs, s.Settings.ServiceCIDRs))
	s.volumes = storage.NewController(shared, !s.Cluster.Disabled(enabled.Storage), s.Log)
	if !s.Cluster.Disabled(enabled.Metrics) {
		s.metrics, err = metrics.Install(server, shared, kubelets)
	}
	return err
}

// virtualIP is not valid if none is configured.
func (s *Server) virtualIP() netip.Addr {
	a, _ := netip.ParseAddr(s.Cluster.VirtualIP)
	return a
}

// Run collects metrics and applies the manifests directory until ctx ends.
func (s *Server) Run(ctx context.Context, admin *rest.Config) error {
	client, err := kubernetes.NewForConfig(admin)
	if err != nil {
		return err
	}
	admin = rest.CopyConfig(admin)
	admin.WarningHandlerWithContext = deploy.WarningHandler{}
	if s.dynamic, err = dynamic.NewForConfig(admin); err != nil {
		return err
	}
	if s.metrics != nil {
		go s.metrics.Run(ctx)
	}
	if err := retry.Until(ctx, time.Second, time.Minute, func() (err error) {
		s.applier, err = deploy.New(ctx, client, s.dynamic)
		return err
	}, func(err error, _ time.Duration) { s.Log.Warn("addons not defined", "error", err) }); err != nil {
		return err
	}
	close(s.started)
	s.applier.Follow(ctx, s.Node, s.manifests(), s.Log)
	return nil
}

func (s *Server) manifests() string { return filepath.Join(s.Dir, "manifests") }

// Diagnose returns the problems of manifests, charts, Services, nodes and workloads.
func (s *Server) Diagnose(ctx context.Context, admin *rest.Config) problem.List {
	client, clientErr := kubernetes.NewForConfig(admin)
	d, dynamicErr := dynamic.NewForConfig(admin)
	if err := errors.Join(clientErr, dynamicErr); err != nil {
		return diagnosis.Failed("objects", err)
	}
	found := append(deploy.Diagnose(ctx, d), deploy.Ignored(s.manifests())...)
	if !s.Cluster.Disabled(enabled.Helm) {
		found = append(found, helm.Diagnose(ctx, d)...)
	}
	return slices.Concat(found, diagnosis.Cluster(ctx, client, s.Node), s.balancer.Diagnose(), s.unreadSettings(ctx, client))
}

// Controllers returns what the leading server runs.
func (s *Server) Controllers() []control.Controller {
	// An add-on that is off cleans up and returns nil. It then rests until the server's term ends.
	controller := func(name string, run func(context.Context, kubernetes.Interface) error) control.Controller {
		return control.Controller{Name: name, Run: func(ctx context.Context, client kubernetes.Interface) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			select {
			case <-s.started:
			case <-ctx.Done():
				return nil
			}
			if err := run(ctx, client); err != nil {
				return err
			}
			<-ctx.Done()
			return nil
		}}
	}
	return []control.Controller{
		controller("addons", s.applyObjects), controller("load balancer", s.balance), controller("charts", s.installCharts),
		controller("virtual IP", s.holdAddress), controller("kept objects", s.reviewKept), controller("volumes", s.keepVolumes),
		controller("refused pods", s.retryRefused), controller("network policies", s.showPods), controller("bundle", s.applyBundle),
	}
}

func (s *Server) applyObjects(ctx context.Context, _ kubernetes.Interface) error {
	templates, err := template.ParseFS(objects, "objects/*")
	if err != nil {
		return err
	}
	var all []deploy.Manifest
	for _, name := range []string{enabled.DNS, enabled.Storage, enabled.NetworkPolicy, enabled.Metrics, "addons"} {
		var text bytes.Buffer
		if !s.Cluster.Disabled(name) {
			if err := templates.ExecuteTemplate(&text, name+".yaml", s); err != nil {
				return err
			}
		}
		all = append(all, deploy.BuiltIn(name, text.Bytes()))
	}
	return s.applier.Sync(ctx, all...)
}

func (s *Server) reviewKept(ctx context.Context, _ kubernetes.Interface) error {
	s.applier.Review(ctx, s.Log)
	return nil
}

func (s *Server) retryRefused(ctx context.Context, client kubernetes.Interface) error {
	return podsecurity.Retry(ctx, client, s.dynamic, s.namespaces)
}

func (s *Server) showPods(ctx context.Context, client kubernetes.Interface) error {
	if s.Cluster.Disabled(enabled.NetworkPolicy) {
		return nil
	}
	return netpol.Grant(ctx, client)
}

func (s *Server) balance(ctx context.Context, client kubernetes.Interface) error {
	if s.Cluster.Disabled(enabled.LoadBalancer) {
		return s.balancer.Withdraw(ctx, client)
	}
	return s.balancer.Run(ctx, client)
}

func (s *Server) keepVolumes(ctx context.Context, client kubernetes.Interface) error {
	return s.volumes.Run(ctx, client)
}

func (s *Server) holdAddress(ctx context.Context, _ kubernetes.Interface) error {
	if !s.virtualIP().IsValid() {
		return nil
	}
	return virtualip.Hold(ctx, s.virtualIP())
}

func (s *Server) charts(ctx context.Context, client kubernetes.Interface) *helm.Controller {
	options := helm.Options{
		Client: client, Dynamic: s.dynamic, Applier: s.applier, Static: filepath.Join(s.Dir, "static"), Log: s.Log,
		Translators: map[string]helm.Translator{ingress.Chart: ingress.Translator(s.nodes)}, Registries: s.Registries,
	}
	if !s.Cluster.Disabled(enabled.DNS) {
		options.Resolver = helm.Resolver{Address: s.Settings.DNSIPs()[0], Domain: s.Settings.ClusterDomain}
	}
	return helm.New(ctx, options)
}

func (s *Server) applyBundle(ctx context.Context, client kubernetes.Interface) error {
	charts := sync.OnceValue(func() *helm.Controller { return s.charts(ctx, client) })
	released := func(ctx context.Context, o *unstructured.Unstructured) (bool, error) {
		return charts().Released(ctx, o)
	}
	return (&bundled.Controller{Client: client, Applier: s.applier, Chart: released, Log: s.Log}).Run(ctx)
}

func (s *Server) installCharts(ctx context.Context, client kubernetes.Interface) error {
	if s.Cluster.Disabled(enabled.Traefik) || s.Cluster.Disabled(enabled.Helm) {
		if err := ingress.Remove(ctx, s.applier); err != nil {
			return err
		}
	}
	if !cache.WaitForCacheSync(ctx.Done(), s.nodes.HasSynced) { // without Nodes, Traefik would scale down
		return nil
	}
	charts := s.charts(ctx, client)
	if s.Cluster.Disabled(enabled.Helm) {
		if err := charts.Withdraw(ctx); err != nil {
			return err
		}
		return s.applier.Sync(ctx, deploy.BuiltIn(enabled.Helm, nil))
	}
	definitions, err := helm.Definitions()
	if err != nil {
		return err
	}
	if err := s.applier.Sync(ctx, deploy.BuiltIn(enabled.Helm, definitions)); err != nil {
		return err
	}
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return charts.Run(ctx) })
	if !s.Cluster.Disabled(enabled.Traefik) {
		parts.Go(func() error { return ingress.Run(ctx, client, s.dynamic, s.applier) })
	}
	return parts.Wait()
}
