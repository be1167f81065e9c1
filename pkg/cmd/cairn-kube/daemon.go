package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	sdnotify "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sys/unix"
	"k8s.io/client-go/transport"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/kube/addons/dns"
	"github.com/cairn-os/cairn/pkg/kube/containerd"
	"github.com/cairn-os/cairn/pkg/kube/control"
	"github.com/cairn-os/cairn/pkg/kube/errorlog"
	"github.com/cairn-os/cairn/pkg/kube/node"
	"github.com/cairn-os/cairn/pkg/kube/offline"
	"github.com/cairn-os/cairn/pkg/linux/gcpace"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/linux/timerslack"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// daemon is what the long-running parts have in common.
type daemon struct {
	log    *slog.Logger
	cfg    *config.Config
	name   string    // of the machine and its node
	floor  time.Time // when the release was built
	notify func(message string) error
	// patience is how long init waits for a sign of life; 0: it expects none.
	patience time.Duration
	member   bool // of a cluster, when joining began
	problems *problem.Board
}

// runDaemon runs one of the long-running parts until SIGTERM or SIGINT.
func runDaemon(log *slog.Logger, name string, args []string) (err error) {
	flags := flag.NewFlagSet(name, flag.ContinueOnError)
	path := flags.String("config", sources.Effective, "effective configuration of the machine")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return nil
		}
		return err
	}
	d, err := newDaemon(log, *path)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			d.status(err.Error()) // the status shows why the process has ended
		}
	}()
	d.problems = problem.NewBoard(problem.Dir, name, log)
	ctx, cancel := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer cancel()
	onIdle := timerslack.Follow
	if name == "containerd" || name == "dns" {
		onIdle = nil // pods would inherit the slack, or wait for it
	}
	go gcpace.Run(ctx, onIdle)
	switch name {
	case "containerd":
		if err := exemptCluster(); err != nil {
			return err
		}
		o := containerd.DefaultOptions()
		o.Console.Path, o.Problems = initctl.Path, d.problems
		if d.cfg.Cairn.ShareImages {
			o.Neighbours = fmt.Sprint("http://127.0.0.1:", firewall.MirrorPort)
		}
		if o.Registries, err = d.cfg.Cairn.Registries.WithFile(config.K3sRegistries); err != nil {
			log.Error("the file is not used", "error", err) // pods whose images are here must start all the same
			d.problems.Set("registries", problem.RegistriesFileInvalid.New("file "+config.K3sRegistries, "it is not used: %s", err))
		}
		return containerd.Run(ctx, log, o, d.readyWhile(ctx, containerdAlive))
	case "join":
		return d.runJoin(ctx)
	}
	m, err := membership.Load(membership.Path)
	if err != nil {
		return fmt.Errorf("this machine belongs to no cluster yet; see 'cairnctl logs join': %w", err)
	}
	if name == "dns" {
		if err := offline.RegisterProvider(); err != nil {
			return err
		}
		n := d.nodeOptions(m)
		o := dns.Options{
			Addresses: m.Settings.DNSIPs(), Domain: m.Settings.ClusterDomain, Networks: slices.Concat(m.Settings.PodCIDRs, m.Settings.ServiceCIDRs),
			Kubeconfig: n.KubeconfigOf(offline.Network), ResolvConf: n.NameServerFile(), Dir: "/etc/coredns",
		}
		return dns.Run(ctx, log, o, d.readyWhile(ctx, o.Alive))
	}
	if err := d.awaitNetwork(ctx, d.addresses, networksOf(name, m.Settings)); err != nil || ctx.Err() != nil {
		return err
	}
	if err := exemptCluster(); err != nil { // now that the machine has an address
		return err
	}
	if name == "node" {
		return node.Run(ctx, log, d.nodeOptions(m), d.readyWhile(ctx, node.Alive))
	}
	o, err := d.controlOptions(m)
	if err != nil {
		return err
	}
	if o.StoreSocket != "" { // servers with an external datastore share it, whatever was restored
		watch := d.splitWatch(o)
		o.Split = watch
		go watch.Run(ctx)
	}
	errorlog.Install()
	return control.Run(ctx, log, o, d.readyWhile(ctx, func(ctx context.Context) error { return apiserverAlive(ctx, o) }))
}

// addresses returns those by which others reach this machine, the best first.
func (d *daemon) addresses() ([]netip.Addr, error) {
	c := d.cfg.Cairn.Cluster
	return nodeaddress.Candidates(c.NodeInterface, c.NodeIPs()...)
}

// networksOf returns those of whose families the part needs an address of the machine.
func networksOf(part string, s membership.Settings) []netip.Prefix {
	if part == "node" {
		return s.PodCIDRs
	}
	return s.ServiceCIDRs[:min(1, len(s.ServiceCIDRs))]
}

// awaitNetwork waits until the machine has an address of the family of each of the networks, or ctx ends: a cable may come
// later than the power, and an address of IPv6 later than one of IPv4.
func (d *daemon) awaitNetwork(ctx context.Context, find func() ([]netip.Addr, error), networks []netip.Prefix) error {
	for said := ""; ; {
		addresses, err := find()
		if err == nil {
			_, err = nodeaddress.Choose(addresses, networks)
		}
		if err != nil && !errors.Is(err, nodeaddress.ErrNone) {
			return err
		}
		if err == nil {
			if said != "" {
				d.log.Info("the machine has an address", "addresses", addresses)
				d.status("")
			}
			return nil
		}
		if text := "waiting for a network address: " + err.Error(); text != said {
			said = text
			d.log.Warn("waiting for a network address", "error", err)
			d.status(said)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(addressPause):
		}
	}
}

func newDaemon(log *slog.Logger, path string) (*daemon, error) {
	cfg, err := config.Load(path)
	if err != nil {
		return nil, err
	}
	hostname, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("node name: %w", err)
	}
	floor, err := clockFloor()
	if err != nil {
		return nil, err
	}
	notify, err := notifier()
	if err != nil {
		return nil, err
	}
	patience, err := sdnotify.SdWatchdogEnabled(true) // otherwise the kubelet would feed the watchdog by itself
	if err != nil {
		return nil, err
	}
	// Clients look for a renewed certificate of theirs as often as it is renewed: with an old one they are refused.
	transport.CertCallbackRefreshDuration = min(transport.CertCallbackRefreshDuration, pki.Interval(cfg.Cairn.Cluster.Life()))
	return &daemon{log: log, cfg: cfg, name: strings.ToLower(hostname), floor: floor, notify: notify, patience: patience}, nil
}

func (d *daemon) ready() error { return d.notify("READY=1") }

// status tells init, and by it the machine's owner, what is being waited for.
func (d *daemon) status(message string) {
	if err := d.notify(notify.Status(message)); err != nil {
		d.log.Warn("notify status", "error", err)
	}
}

// extendTimeout asks init to wait that much longer for this process to be ready.
func (d *daemon) extendTimeout(by time.Duration) {
	if err := d.notify(notify.ExtendTimeout(by)); err != nil {
		d.log.Warn("extend the time to become ready", "error", err)
	}
}

// notifier takes the notification socket out of the environment and returns what sends a message to it. The
// components would report their own readiness, each as if it were the whole process.
func notifier() (func(message string) error, error) {
	path := os.Getenv("NOTIFY_SOCKET")
	if err := os.Unsetenv("NOTIFY_SOCKET"); err != nil {
		return nil, err
	}
	return func(message string) error {
		if path == "" {
			return nil
		}
		c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: path, Net: "unixgram"})
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte(message))
		return err
	}, nil
}

// clockFloor is when the release was built; zero where there is none, as in tests.
func clockFloor() (time.Time, error) {
	info, err := release.Load(release.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return time.Time{}, nil
	}
	if err != nil {
		return time.Time{}, err
	}
	return time.Unix(info.BuildTime, 0), nil
}
