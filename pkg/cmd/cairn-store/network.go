package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/discovery"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/store/cluster"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// files are where the store finds what the machine knows of its cluster.
type files struct {
	membership string
	tls        string          // directory
	server     string          // host:port of the server that the configuration names; "" for none
	own        func() []string // the machine's addresses
}

// servers returns the path of the node's list of the cluster's servers.
func (f files) servers() string { return filepath.Join(filepath.Dir(f.membership), balancer.FileName) }

// begun returns the path of cluster.Config.Begun, which must be outside of the store's directory.
func (f files) begun() string { return filepath.Join(filepath.Dir(f.tls), "store-begun") }

// connect makes c a member of the store of the machine's cluster. If the machine belongs to none, its store stays alone.
func (f files) connect(c *cluster.Config, own config.Cluster) error {
	m, err := membership.Load(f.membership)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if m.Role == membership.Agent {
		return fmt.Errorf("%s: this machine is an agent, and has no store", f.membership)
	}
	pair := pki.PairFile(f.tls, pki.Store)
	n := &cluster.Network{
		Listen:      layout.Address("", layout.StorePort),
		Credentials: peer.Credentials{CA: pki.CertFile(f.tls, pki.StoreCA), Certificate: pair, Key: pair},
		Own:         func() ([]string, error) { return advertised(own.NodeInterface, own.NodeIPs()) },
	}
	for _, file := range []string{n.Credentials.CA, pair} {
		// Without them the member would stay alone and begin a store of its own.
		if _, err := os.Stat(file); err != nil {
			return fmt.Errorf("this machine belongs to a cluster, but lacks its certificate: %w; `cairnctl restart join` fetches it", err)
		}
	}
	if !m.Founded {
		if len(m.StorePeers) == 0 {
			return fmt.Errorf("%s names no member of the store to join by; `cairnctl restart join` asks for them", f.membership)
		}
		// With an empty list, the member would begin a store of its own.
		if c.Join = f.candidates(m); len(c.Join) == 0 {
			c.Join = m.StorePeers
		}
	} else {
		c.Begun = f.begun()
	}
	c.Peers = func() []string { return f.candidates(m) }
	c.Discover = func(ctx context.Context) []string { return others(discovery.Find(ctx, layout.StorePort), f.own()) }
	c.Network, c.Name, c.Zone = n, m.Node, own.Zone
	c.Witness = m.Role == membership.Witness
	return nil
}

// advertised returns the addresses by which other members reach this one: the configured ones, or else all. On a machine with
// several networks, the default route may move to one from which the others cannot reach it. They try all addresses at once.
func advertised(iface string, configured []netip.Addr) ([]string, error) {
	all, err := nodeaddress.Candidates(iface, configured...)
	if err != nil {
		return nil, err
	}
	if len(configured) > 0 {
		all = all[:len(configured)] // They come first.
	}
	return endpoints(all), nil
}

// maxAddresses is how many addresses of one member pkg/store/peer accepts.
const maxAddresses = 16

func endpoints(all []netip.Addr) []string {
	var texts []string
	for _, a := range all[:min(len(all), maxAddresses)] {
		texts = append(texts, layout.Address(a.String(), layout.StorePort))
	}
	return texts
}

const (
	tellInterval = 5 * time.Second
	// tellAfter is the delay of the first message. A normal start is faster and needs none.
	tellAfter = 3 * time.Second
)

// feedWatchdog gives the supervisor signs of life while the store's own state answers, until ctx ends.
func feedWatchdog(ctx context.Context, adminSocket string, log *slog.Logger) {
	operator := storeapi.Open(adminSocket)
	defer operator.Close()
	notify.Feeder{Check: operator.Alive, Log: log}.Run(ctx)
}

// tellWaiting tells the supervisor why the store does not serve yet, until ctx ends. The supervisor shows it on the console.
func tellWaiting(ctx context.Context, adminSocket string, log *slog.Logger) {
	if adminSocket == "" {
		return
	}
	operator := storeapi.Open(adminSocket)
	defer operator.Close()
	said := ""
	say := func(message string) {
		said = message
		if _, err := daemon.SdNotify(false, notify.Status(message)); err != nil {
			log.Warn("store: notify status", "error", err)
		}
	}
	for wait := tellAfter; ; wait = tellInterval {
		if retry.Pause(ctx, wait) != nil {
			if said != "" {
				say("") // it is no longer so
			}
			return
		}
		s, err := operator.Status(ctx)
		if err != nil || s.Message == "" || ctx.Err() != nil {
			continue // it does not answer yet, or has nothing to say
		}
		if message := strings.Join(strings.Fields(s.Phase+": "+s.Message), " "); message != said {
			say(message)
		}
	}
}
