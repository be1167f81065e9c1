// Package dns runs CoreDNS on a node, on the address of the Service kube-dns. So a pod's queries never leave its node, and names resolve
// while the control plane is away. Kubernetes' NodeLocal DNSCache uses the address the same way.
//
// It needs a process of its own: CoreDNS takes over klog, and pods must resolve names while the kubelet restarts.
package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/coredns/caddy"
	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	informers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cairn-os/cairn/pkg/kube/addons/enabled"
	"github.com/cairn-os/cairn/pkg/kube/addons/event"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// upstreamInterval is how often the machine's name servers are read again.
const upstreamInterval = 5 * time.Second

// Options say what to serve, and where the files are.
type Options struct {
	Addresses  []netip.Addr   // to listen on, port 53
	Domain     string         // of the cluster
	Networks   []netip.Prefix // of pods and Services
	Kubeconfig string         // the node's; it need not exist yet
	ResolvConf string         // names the upstreams
	Dir        string         // for generated files; k3s's blocks expect /etc/coredns
}

func (o Options) hostsFile() string { return filepath.Join(o.Dir, "NodeHosts") }
func (o Options) customDir() string { return filepath.Join(o.Dir, "custom") }

// Alive returns an error if the server does not answer. It needs neither the cluster nor an upstream.
func (o Options) Alive(ctx context.Context) error {
	_, err := dns.ExchangeContext(ctx, new(dns.Msg).SetQuestion(o.Domain+".", dns.TypeSOA), netip.AddrPortFrom(o.Addresses[0], 53).String())
	return err
}

// upstreams returns none for a machine that is offline, which must still resolve Services.
func (o Options) upstreams() []string {
	c, err := dns.ClientConfigFromFile(o.ResolvConf)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(c.Servers, func(server string) bool {
		a, err := netip.ParseAddr(server)
		return err != nil || slices.Contains(o.Addresses, a)
	})
}

// Run serves until ctx ends. It calls ready once it answers, which is before it knows the cluster's names. If the cluster has this
// add-on off, Run removes its addresses and rules and returns nil.
func Run(ctx context.Context, log *slog.Logger, o Options, ready func() error) error {
	s := &server{Options: o}
	if err := claim(ctx, o.Addresses); err != nil {
		return err
	}
	up := &upstream{}
	up.set(o.upstreams())
	register(inside{domain: strings.ToLower(o.Domain), networks: o.Networks}, up)
	if _, err := s.load(inputs{}); err != nil {
		return err
	}
	go func() {
		for retry.Pause(ctx, upstreamInterval) == nil {
			up.set(o.upstreams())
		}
	}()
	if err := ready(); err != nil {
		return err
	}
	var client kubernetes.Interface
	if err := retry.Until(ctx, 200*time.Millisecond, time.Second, func() error { // the process node writes the file
		config, err := clientcmd.BuildConfigFromFlags("", o.Kubeconfig)
		if err == nil {
			client, err = kubernetes.NewForConfig(config)
		}
		return err
	}, func(error, time.Duration) {}); err != nil {
		return nil // asked to stop
	}
	for {
		on, err := enabled.Await(ctx, client)
		if err != nil {
			return nil // asked to stop
		}
		if !on.Has(enabled.DNS) {
			log.Info("the servers have dns in cairn.cluster.disable")
			return release(ctx, o.Addresses)
		}
		parts, running := errgroup.WithContext(ctx)
		parts.Go(func() error { return on.Watch(running, client) })
		parts.Go(func() error { return s.follow(running, log, client) })
		if err := parts.Wait(); !errors.Is(err, enabled.ErrChanged) && ctx.Err() == nil {
			return err
		}
	}
}

// server is the running CoreDNS.
type server struct {
	Options
	instance *caddy.Instance
	loaded   inputs
}

// follow keeps the server up to date with Nodes and coredns-custom.
func (s *server) follow(ctx context.Context, log *slog.Logger, client kubernetes.Interface) error {
	nodes, custom := informers.NewNodeInformer(client, 0, nil), changes.ConfigMap(client, enabled.CustomDNS)
	changed, err := changes.Start(ctx, nodes, custom)
	if err != nil {
		return err
	}
	events, written := event.NewRecorder(ctx, client, "dns"), ""
	for more := true; more; more = changed.Wait(ctx, upstreamInterval) {
		if hosts := nodeHosts(changes.List[corev1.Node](nodes), s.Domain); hosts != written {
			if err := atomicfile.Write(s.hostsFile(), []byte(hosts), 0o644); err != nil {
				return err
			}
			written = hosts
		}
		in, found := inputs{cluster: true}, changes.List[corev1.ConfigMap](custom)
		if len(found) > 0 {
			in.custom = found[0].Data
		}
		if slices.ContainsFunc(slices.Collect(maps.Values(in.custom)), func(text string) bool { return strings.Contains(text, s.ResolvConf) }) {
			in.upstreams = s.upstreams()
		}
		if reflect.DeepEqual(in, s.loaded) {
			continue
		}
		if _, err := enabled.Get(ctx, client); err != nil {
			continue // a reload forgets all Services, so it waits for the control plane
		}
		refused, err := s.load(in)
		if err != nil {
			return err
		}
		for _, problem := range refused {
			log.Warn("coredns-custom", "error", problem)
			events.Event(found[0], corev1.EventTypeWarning, "Refused", problem.Error())
		}
	}
	return nil
}

// load serves by new inputs without closing a socket. It leaves out the keys of coredns-custom that do not work, and returns why.
func (s *server) load(in inputs) (refused []error, err error) {
	if err := errors.Join(os.RemoveAll(s.customDir()), os.MkdirAll(s.customDir(), 0o755)); err != nil {
		return nil, err
	}
	refuse := func(key string, err error) {
		refused = append(refused, fmt.Errorf("the key %s is left out: %w", key, err))
	}
	keys := imported(in.custom)
	for key, text := range in.custom {
		if i := slices.Index(keys, key); i >= 0 {
			if text, err = s.prepare(key, text); err != nil {
				refuse(key, err)
				keys = slices.Delete(keys, i, i+1)
			}
		} else if !slices.ContainsFunc(imported(in.custom), func(other string) bool { return strings.Contains(in.custom[other], key) }) {
			refuse(key, errors.New("it ends neither in .server nor in .override, and no other key names it as a file"))
		}
		if err := os.WriteFile(filepath.Join(s.customDir(), key), []byte(text), 0o644); err != nil {
			return nil, err
		}
	}
	s.loaded = in
	if len(keys) > 0 && s.start(in, keys) == nil {
		return refused, nil
	}
	var good []string
	for _, key := range keys {
		if err := s.start(in, append(slices.Clone(good), key)); err != nil {
			refuse(key, err)
		} else {
			good = append(good, key)
		}
	}
	if len(good) == 0 {
		return refused, s.start(in, nil)
	}
	return refused, nil
}

// start replaces the configuration. After an error the old one goes on.
func (s *server) start(in inputs, keys []string) error {
	file := caddy.CaddyfileInput{Contents: []byte(s.corefile(in, keys)), Filepath: filepath.Join(s.Dir, "Corefile"), ServerTypeName: "dns"}
	start := caddy.Start
	if s.instance != nil {
		start = s.instance.Restart
	}
	instance, err := start(file)
	if err != nil {
		return errors.New(strings.TrimPrefix(err.Error(), "starting with listener file descriptors: "))
	}
	if instance == nil { // Restart has recovered from a panic
		return errors.New("CoreDNS cannot read it")
	}
	s.instance = instance
	return os.WriteFile(file.Filepath, file.Contents, 0o644) // for people
}
