// Package control runs the control plane of a server in one process: the apiserver, the controller-manager and the
// scheduler of Kubernetes, unpatched, and Cairn's own parts: joining, tunnels to nodes, certificates, and the operator's socket.
//
// Every server has an apiserver. The controllers, those of Kubernetes and Cairn's own, work on one server at a time: on the one
// that holds a lease (see leadership). When a server loses the lease, its controllers end. They start again in the same process
// when the server gets the lease back. Upstream's own leader election would end the process instead.
//
// The apiserver can run only once in a process. If it ends by itself, Run returns, and the supervisor starts the process anew. Pods,
// the kubelet and the store do not notice that.
//
// Nothing that lies in the cluster keeps it from starting. Package lockout deals with webhooks, policies and quotas. A write that fails
// all the same is a problem on the board and is tried again, while everything else runs.
//
// Each file has one part:
//
//	arguments, audit, configs, extra   what the components of Kubernetes are told
//	apiserver, components, controllers how they run
//	bootstrap, readiness, failure      what a start writes and waits for, and what it reports
//	defaults, openapi                  where the apiserver starts sooner, and keeps less
//	leadership, clocks                 which server's controllers work
//	certificates, expiry, rotation     keys, certificates, and new CAs; accounts has those of service accounts
//	front, frontnode, nodebook         who may use the apiserver's port; sessions ends the requests of those who may no more
//	revocations                        who stays out when the store goes back
//	etcd, dataversion, joining         where the data are, and which Kubernetes may use them
//	operator, cluster, access, tokens  what the operator asks
package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/presence"
	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/kube/control/access"
	"github.com/cairn-os/cairn/pkg/kube/control/failover"
	"github.com/cairn-os/cairn/pkg/kube/control/lockout"
	"github.com/cairn-os/cairn/pkg/kube/control/machines"
	"github.com/cairn-os/cairn/pkg/kube/control/relay"
	"github.com/cairn-os/cairn/pkg/kube/hub"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate/objects"
)

const (
	// controllersGrace is how long the controllers may take to stop, and serverGrace how long the apiserver may. An apiserver that is
	// not ready yet serves nobody and does not react to the end of its context. So it gets only startingGrace.
	controllersGrace = 5 * time.Second
	serverGrace      = 10 * time.Second
	startingGrace    = time.Second
)

// Run runs the control plane until ctx ends. Then it stops the apiserver's clients, and after them the apiserver. It calls ready
// once the apiserver is ready. On the server that leads, it first waits until the controllers work and have made the objects that
// pods need, or until it is clear that they cannot. Run returns an error if a part ends by itself.
func Run(ctx context.Context, log *slog.Logger, o Options, ready func() error) (err error) {
	begin := time.Now()
	p, err := newPlane(ctx, log, o)
	if err != nil || ctx.Err() != nil {
		return err
	}
	// The apiserver and what it needs stop last. If the controllers did not end, the process ends at once: they must not work
	// any longer.
	defer func() {
		if !errors.Is(err, errControllersStuck) {
			p.stopServer()
		}
	}()
	p.startServer(ctx)
	if err := p.await(ctx, p.serverReady); err != nil || ctx.Err() != nil {
		return err
	}
	log.Info("apiserver is ready", "after", time.Since(begin).Round(time.Millisecond))
	p.server = append(p.server, start(ctx, component{"bootstrap", p.bootstrap.run}, p.ends))
	if err := p.await(ctx, func(ctx context.Context) error { return awaitClosed(ctx, p.bootstrap.tried) }); err != nil || ctx.Err() != nil {
		return err
	}
	// Only now do the records have this server's revocations. Until they are loaded, the front lets no kubeconfig and no other node in.
	for _, c := range []component{{"node records", p.nodes.run}, {"revocations", p.revocations.run}, {"kubeconfig records", p.front.kubeconfigs.Run}} {
		p.server = append(p.server, start(ctx, c, p.ends))
	}
	// From here on, this server may lead.
	defer func() {
		if !errors.Is(err, errControllersStuck) {
			p.stopClients()
		}
	}()
	p.startClients(ctx)
	if err := p.await(ctx, p.awaitControllers); err != nil || ctx.Err() != nil {
		return err
	}
	log.Info("control plane is ready", "after", time.Since(begin).Round(time.Millisecond), "controllers", p.leadership.leader())
	if err := ready(); err != nil {
		return fmt.Errorf("notify readiness: %w", err)
	}
	if o.Extension != nil { // last, so that it does not delay the node
		run := func(ctx context.Context) error { return o.Extension.Run(ctx, p.config) }
		p.clients = append(p.clients, start(ctx, component{"addons", run}, p.ends))
	}
	return p.await(ctx, func(ctx context.Context) error { <-ctx.Done(); return nil })
}

// plane is a running control plane. Only Run uses it.
type plane struct {
	options    Options
	log        *slog.Logger
	files      *certificateFiles
	data       *dataVersion
	components *components
	front      *front
	guard      lockout.Guard
	bootstrap  *bootstrap
	isNew      atomic.Bool          // no API server of this cluster was ready before this one
	client     kubernetes.Interface // of the own apiserver, with an administrator's rights
	config     *rest.Config
	// operatorClient is for what a person asks by cairnctl. The audit log has its reads.
	operatorClient kubernetes.Interface
	leadership     *leadership
	clocks         *clocks
	tunnels        *tunnel.Server // nil: there are none
	relay          *relay.Relay
	hub            *hub.Hub // nil: this server is none
	nodes          *nodeBook
	presence       *presence.Monitor
	revocations    *revocations
	machines       *machines.Registry
	migration      objects.Cluster

	ends    chan ended
	server  []*running // in the order of their start
	clients []*running
	grace   time.Duration // for the apiserver
}

// newPlane writes all files, waits for the datastore, and parses the arguments.
func newPlane(ctx context.Context, log *slog.Logger, o Options) (*plane, error) {
	rereadCertificates(o.Life)
	if !o.Arguments.names(apiserverName, "profiling") {
		runtime.MemProfileRate = 0 // nobody can read the profile, which grows to 5 MB
	}
	var err error
	if o.addresses, err = ownAddresses(o); err != nil {
		return nil, err
	}
	files := &certificateFiles{options: o, log: log, stale: true}
	if err := files.create(); err != nil {
		return nil, err
	}
	if o.auditInMemory, err = prepareAudit(o); err != nil {
		return nil, err
	}
	if err := writeConfigs(o); err != nil {
		return nil, err
	}
	if len(o.Etcd.Servers) > 0 {
		if err := o.Etcd.await(ctx, log, o.say); err != nil {
			return nil, nil // asked to stop
		}
	}
	data := &dataVersion{store: o.datastore(), running: o.Kubernetes, trial: o.Trial, say: o.say, log: log}
	emulated, err := data.admit(ctx)
	if err != nil {
		if ctx.Err() != nil {
			return nil, nil // asked to stop
		}
		return nil, err
	}
	if emulated != "" && !o.Arguments.names(apiserverName, "emulated-version") {
		o.emulated = emulated
		log.Info("on trial: the apiserver behaves as the version before it, so that this one can read all data", "emulated", emulated)
	}
	p := &plane{options: o, log: log, files: files, data: data, front: newFront(o, log), ends: make(chan ended, 16), grace: startingGrace}
	if p.components, err = newComponents(o); err != nil {
		return nil, err
	}
	if p.config, err = o.AdminConfig(); err != nil {
		return nil, err
	}
	if p.client, err = kubernetes.NewForConfig(p.config); err != nil {
		return nil, err
	}
	if p.operatorClient, err = o.operatorClient(p.config); err != nil {
		return nil, err
	}
	dynamicClient, err := dynamic.NewForConfig(p.config)
	if err != nil {
		return nil, err
	}
	p.machines = machines.New(machines.Options{
		Client: p.client, Dynamic: dynamicClient, ConfigFile: sources.Effective, Keys: o.tokenKeys(), PodNetworks: o.Settings.PodCIDRs, Log: log,
	})
	p.migration = objects.Cluster{Client: p.client, Dynamic: dynamicClient, EncryptionFile: o.encryption(), OnTrial: o.Trial.on}
	if o.Founding != nil {
		p.migration.ConfigTokens = []string{o.Founding.Token, o.Founding.AgentToken}
	}
	p.revocations = newRevocations(o, p.client, p.machines.Withdraw, log)
	p.bootstrap = p.newBootstrap()
	p.nodes = newNodeBook(p.client, slices.Concat(o.Settings.PodCIDRs, o.Settings.ServiceCIDRs))
	p.presence = p.newPresence()
	work := &controllers{
		components: p.components, own: o.Controllers, rotation: p.rotationLeader, converted: p.bootstrap.converted, isNew: p.isNew.Load,
		client: p.client, trial: o.Trial, board: o.Problems, log: log,
	}
	work.own = append(slices.Clip(work.own), Controller{Name: "kubelet CA", Run: o.publishKubeletCA})
	work.own = append(work.own, Controller{Name: "migration", Run: func(ctx context.Context, _ kubernetes.Interface) error { return p.migration.Run(ctx) }})
	work.own = append(work.own, Controller{Name: "failover", Run: failover.Controller{Losses: p.presence.Losses, Log: log}.Run})
	if o.checksPolicies() {
		work.own = append(work.own, Controller{Name: "policy types", Run: checkPolicies})
	}
	if p.leadership, err = newLeadership(o, p.config, log, p.presence, work.run); err != nil {
		return nil, err
	}
	p.clocks = newClocks(o, p.client, log)
	p.leadership.wrongClock = p.clocks.wrong
	p.front.nodes, p.nodes.gone = p.nodes, p.nodeGone
	if p.front.kubeconfigs, err = access.NewChecker(p.client, p.revocations.list, p.kubeconfigRevoked); err != nil {
		return nil, err
	}
	p.relay = &relay.Relay{Links: tunnel.NewLinks(log), Nodes: p.nodes.names}
	p.front.links = p.relay.Links.Handler(p.front.identify)
	return p, errors.Join(p.makeTunnels(), p.makeHub())
}

// kubeconfigRevoked saves the revocation of a kubeconfig, and ends what that has open.
func (p *plane) kubeconfigRevoked(r revocation.Revocation) {
	p.revocations.add(r)
	p.front.sessions.endCaller(caller{kubeconfig: r.ID})
}

// nodeGone ends what a machine has open that is no longer the node of that name.
func (p *plane) nodeGone(node string) {
	p.front.sessions.endCaller(caller{node: node})
	if p.tunnels != nil {
		p.tunnels.End(node)
	}
}

func (p *plane) makeTunnels() error {
	if !p.options.Tunnels {
		return nil
	}
	var err error
	p.tunnels, err = tunnel.NewServer(tunnel.ServerOptions{
		Socket: p.options.egressSocket(), Node: p.options.Node, Addresses: p.nodes.addresses, IsServer: p.nodes.isServer, Heard: p.presence.Heard,
		Log: p.log,
	})
	if err != nil {
		return err
	}
	p.front.tunnel = p.tunnels.Handler(p.front.identify)
	return nil
}

func (p *plane) startServer(ctx context.Context) {
	p.front.starting.Store(true)
	// The apiserver of a slow machine may take longer to start than short certificates live.
	expiry := newExpiry(p.options, p.client, p.log)
	p.server = append(p.server, start(ctx, component{"certificates", func(ctx context.Context) error { return p.files.renew(ctx, expiry) }}, p.ends))
	// Pods reach the API server by the address that it advertises, and only a new start changes that.
	if o := p.options; !o.listen.IsValid() {
		watch := func(ctx context.Context) error {
			return nodeaddress.Watch(ctx, o.addresses[:1], o.Interface, o.NodeIPs...)
		}
		p.server = append(p.server, start(ctx, component{"address", watch}, p.ends))
	}
	if p.tunnels != nil {
		p.server = append(p.server, start(ctx, component{"tunnels", p.tunnels.Run}, p.ends))
	}
	p.server = append(p.server, start(ctx, component{apiserverName, func(ctx context.Context) error {
		return p.runAPIServer(ctx)
	}}, p.ends))
	// It stops first: the apiserver would wait for a log that somebody follows.
	p.server = append(p.server, start(ctx, component{"relay", p.relay.Run}, p.ends))
}

func (p *plane) serverReady(ctx context.Context) error {
	if err := awaitServer(ctx, p.client, p.options.Problems); err != nil {
		return err
	}
	p.grace = serverGrace
	p.front.starting.Store(false)
	return nil
}

// admitMachines lets machines join.
func (p *plane) admitMachines() {
	newcomers := http.NewServeMux()
	newcomers.Handle("/", p.joinServer().Handler())
	newcomers.Handle("POST "+enroll.Path, p.machines)
	p.front.open(newcomers)
}

// startClients starts the parts that use the apiserver.
func (p *plane) startClients(ctx context.Context) {
	o := p.options
	all := []component{
		{"controllers", p.leadership.run},
		{"clocks", p.clocks.run},
		{"admission", func(ctx context.Context) error { p.guard.Report(ctx, o.Problems); return nil }},
		{"CA rotation", func(ctx context.Context) error {
			if awaitClosed(ctx, p.bootstrap.converted) != nil {
				return nil
			}
			return p.rotationServer().Run(ctx)
		}},
		{"trial", func(ctx context.Context) error { return p.data.followTrial(ctx, o.emulated != "") }},
	}
	if len(o.Etcd.Servers) > 0 {
		all = append(all, component{"etcd history", func(ctx context.Context) error { o.Etcd.watchHistory(ctx, o.Problems); return nil }})
	}
	if p.tunnels != nil {
		all = append(all, component{"presence", p.runPresence})
	}
	if o.Images != nil {
		all = append(all, component{"image cache", func(ctx context.Context) error { return o.Images.Run(ctx, p.client) }})
	}
	if p.hub != nil {
		all = append(all, component{"hub", p.runHub})
	}
	if o.AdminSocket != "" {
		all = append(all, component{"operator", p.operator().serve})
	}
	for _, c := range all {
		p.clients = append(p.clients, start(ctx, c, p.ends))
	}
}

func (p *plane) operator() *operator {
	o := p.options
	view := &clusterView{node: o.Node, port: o.Port, tls: o.tls(), client: p.client, config: p.config, leader: p.leadership.leader, store: o.ownStore(), now: time.Now}
	op := &operator{options: o, cluster: view, machines: p.machines, nodes: p.nodes, client: p.operatorClient, log: p.log}
	view.rotation, view.extension = op.rotators().look, o.Extension
	return op
}

func (p *plane) stopClients() { stop(p.log, controllersGrace+2*time.Second, p.clients...) }

func (p *plane) stopServer() {
	for i := len(p.server) - 1; i >= 0; i-- {
		stop(p.log, p.grace, p.server[i])
	}
}

// await runs step. It returns step's error, an error if a component ends meanwhile, and nil if ctx ends.
func (p *plane) await(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- step(ctx) }()
	return await(ctx, done, p.ends)
}

// awaitClosed waits until c is closed. It returns ctx's error if ctx ends first.
func awaitClosed(ctx context.Context, c <-chan struct{}) error {
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// component is one of the parts that Run runs. Its run returns when its context ends, or earlier with an error.
type component struct {
	name string
	run  func(context.Context) error
}

// running is a started component.
type running struct {
	name   string
	cancel context.CancelFunc
	done   chan struct{}
}

// ended is the end of a component.
type ended struct {
	name string
	err  error
}

func await(ctx context.Context, step <-chan error, ends <-chan ended) error {
	select {
	case err := <-step:
		if ctx.Err() != nil {
			return nil
		}
		return err
	case e := <-ends:
		if ctx.Err() != nil {
			return nil
		}
		if e.err == nil {
			e.err = errors.New("returned without being asked to")
		}
		return fmt.Errorf("%s ended: %w", e.name, e.err)
	case <-ctx.Done():
		return nil
	}
}

// start runs c under a context of its own: components end when they are stopped, not when ctx ends.
func start(ctx context.Context, c component, ends chan<- ended) *running {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r := &running{name: c.name, cancel: cancel, done: make(chan struct{})}
	go func() {
		err := c.run(ctx)
		close(r.done)
		ends <- ended{c.name, err}
	}()
	return r
}

// stop ends the components and waits for them, at most for grace.
func stop(log *slog.Logger, grace time.Duration, all ...*running) {
	for _, r := range all {
		r.cancel()
	}
	late := time.After(grace)
	for _, r := range all {
		select {
		case <-r.done:
			log.Info("stopped", "component", r.name)
		case <-late:
			log.Warn("did not stop in time", "component", r.name, "grace", grace)
			return
		}
	}
}

// AdminConfig returns the configuration for a client of the own apiserver with an administrator's rights. The client rereads its
// certificate. Many machines may join at the same moment, so it may send more than client-go's 5 requests a second.
func (o Options) AdminConfig() (*rest.Config, error) {
	config, err := clientcmd.BuildConfigFromFlags("", o.componentConfig(ownAdmin))
	if err != nil {
		return nil, err
	}
	config.QPS, config.Burst = 100, 200
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return impersonator{next} })
	return config, nil
}

// operatorClient returns a client like that of own, with the certificate of the machine's kubectl.
func (o Options) operatorClient(own *rest.Config) (kubernetes.Interface, error) {
	config := rest.CopyConfig(own)
	config.CertFile, config.KeyFile = o.pair(pki.Admin), o.pair(pki.Admin)
	return kubernetes.NewForConfig(config)
}
