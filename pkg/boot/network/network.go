// Package network configures the machine's interfaces, addresses, routes and resolv.conf, through netlink and DHCP.
//
// It manages the interfaces that the configuration names, or every wired one when it names none. It touches no others,
// so Kubernetes' own links are safe. The kernel takes IPv6 prefixes and routes from the routers.
//
// A machine whose router or cable is gone must still run its pods, and those need an address. So the last lease of each
// interface is kept across reboots and used while no DHCP server answers; see fallback.go.
package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/dhcp"
	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/cluster/ownaddress"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// Options are settings beside the network's configuration.
type Options struct {
	Logger *slog.Logger
	// Hostname is the name for DHCP servers.
	Hostname string
	// WiFi says that Radio joins a network. It then uses DHCP, unless the configuration names it.
	WiFi bool
	// FallbackDNS are the name servers if neither the configuration nor DHCP names one.
	FallbackDNS []string
	// ResolvConf is the file to write; "": /etc/resolv.conf.
	ResolvConf string
	// LeaseDir keeps the last lease of each interface, as <interface>.json, for boots without a DHCP server; "":
	// none.
	LeaseDir string
	// AddressFile gets the addresses of the configuration and of the leases; see package ownaddress. "": none.
	AddressFile string
	// FallbackAfter is how long a boot waits before it uses a kept lease, and how long a cable may be out before
	// another interface of the same network takes over; 0: 10 s.
	FallbackAfter time.Duration
}

// Network is the machine's network. Only the goroutine of Run uses the ports. mu guards what others read.
type Network struct {
	cfg     config.Network
	options Options
	plans   map[string]plan
	ports   map[int]*port // by link index; owned by Run
	leases  chan leaseEvent
	clients sync.WaitGroup

	overdue <-chan time.Time // receives when FallbackAfter is over
	late    bool             // FallbackAfter is over; owned by Run

	written []netip.Addr // to AddressFile; owned by Run

	isReady bool          // owned by Run
	ready   chan struct{} // closed when the machine can be reached

	mu      sync.Mutex
	managed []managed // the ports, for other goroutines
}

// managed is what other goroutines may read of a port.
type managed struct {
	index       int
	name, state string
	entry       string // its name in the configuration
	lease       *dhcp.Lease
	ipv6        dhcp.IPv6
	carrier     bool
	granted     bool // a server has granted the lease since the start
}

// leaseEvent says that the client of a port got, renewed or lost its lease.
type leaseEvent struct {
	index   int
	session int
	lease   *dhcp.Lease
	lost    error      // why there is no lease
	expired bool       // from the port's timer, not from its client
	ipv6    *dhcp.IPv6 // instead of all that: an answer for IPv6
	// unplugged is set instead when the port lost its carrier FallbackAfter ago.
	unplugged bool
}

// New prepares the network of cfg. Run starts it.
func New(cfg config.Network, o Options) (*Network, error) {
	if o.ResolvConf == "" {
		o.ResolvConf = "/etc/resolv.conf"
	}
	if o.FallbackAfter == 0 {
		o.FallbackAfter = fallbackAfter
	}
	plans, err := newPlans(cfg.Interfaces)
	if err != nil {
		return nil, err
	}
	return &Network{
		cfg: cfg, options: o, plans: plans, ports: map[int]*port{},
		leases: make(chan leaseEvent), ready: make(chan struct{}),
	}, nil
}

// Run manages the network until ctx ends, and leaves all addresses and routes in place. It retries whatever fails:
// nobody is there to start it again.
func (n *Network) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer n.clients.Wait()
	defer cancel()
	late := time.NewTimer(n.options.FallbackAfter)
	defer late.Stop()
	n.overdue = late.C
	said := ""
	for {
		err := recovered(func() error { return n.watch(ctx) })
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			err = errors.New("lost the kernel's events")
		}
		if err.Error() != said { // not every second
			said = err.Error()
			n.options.Logger.Warn("asking the kernel for the network again", "error", err)
		}
		if retry.Pause(ctx, time.Second) != nil {
			return
		}
	}
}

// recovered turns a panic into an error. This code runs in PID 1 and parses messages from the network.
func recovered(do func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("a bug: %v\n%s", v, debug.Stack())
		}
	}()
	return do()
}

// watch follows the kernel's events until ctx ends or events are lost.
func (n *Network) watch(ctx context.Context) error {
	if err := loopbackUp(); err != nil {
		return err
	}
	n.makeMasters()
	n.writeResolvConf()
	done := make(chan struct{})
	defer close(done)
	links, addrs, routes := make(chan netlink.LinkUpdate, 64), make(chan netlink.AddrUpdate, 64), make(chan netlink.RouteUpdate, 64)
	const buffer = 1 << 20 // Kubernetes makes and removes links in bursts
	// The library's goroutines may hang in a send when watch returns. Each closes its channel when it ends.
	if err := netlink.AddrSubscribeWithOptions(addrs, done, netlink.AddrSubscribeOptions{ReceiveBufferSize: buffer}); err != nil {
		return fmt.Errorf("subscribe to addresses: %w", err)
	}
	defer func() { go drain(addrs) }()
	if err := netlink.RouteSubscribeWithOptions(routes, done, netlink.RouteSubscribeOptions{ReceiveBufferSize: buffer}); err != nil {
		return fmt.Errorf("subscribe to routes: %w", err)
	}
	defer func() { go drain(routes) }()
	if err := netlink.LinkSubscribeWithOptions(links, done, netlink.LinkSubscribeOptions{ReceiveBufferSize: buffer, ListExisting: true}); err != nil {
		return fmt.Errorf("subscribe to links: %w", err)
	}
	defer func() { go drain(links) }()
	n.forgetGone()
	for {
		ok := true
		select {
		case <-ctx.Done():
			return nil
		case update, open := <-links:
			if ok = open; ok {
				n.linkChanged(ctx, update)
			}
		case _, ok = <-addrs:
			n.checkReady()
		case _, ok = <-routes:
			n.checkReady()
		case event := <-n.leases:
			n.leaseChanged(ctx, event)
		case <-n.overdue:
			n.late = true
			n.warnOfMissing()
			n.checkReady()
			n.fallBack() // also beside an interface that has an address
		}
		if !ok {
			return nil
		}
	}
}

func drain[T any](c <-chan T) {
	for range c {
	}
}

// forgetGone drops the ports whose links went away while nobody listened.
func (n *Network) forgetGone() {
	for index, p := range n.ports {
		if _, err := netlink.LinkByIndex(index); errors.As(err, &netlink.LinkNotFoundError{}) {
			n.drop(p)
		}
	}
}

func (n *Network) drop(p *port) {
	p.stop()
	delete(n.ports, p.index)
	n.publish()
	n.writeResolvConf()
	n.options.Logger.Info("interface is gone", "interface", p.name)
}

func (n *Network) linkChanged(ctx context.Context, update netlink.LinkUpdate) {
	if update.IfInfomsg.Family != unix.AF_UNSPEC {
		return // a bridge reports its ports
	}
	attrs := update.Link.Attrs()
	p := n.ports[attrs.Index]
	if update.Header.Type == unix.RTM_DELLINK {
		if p != nil {
			n.drop(p)
		}
		return
	}
	if p == nil {
		plan, ok := n.planFor(update.Link)
		if !ok {
			return
		}
		p = &port{index: attrs.Index, name: attrs.Name, plan: plan}
		n.loadLease(p)
		n.ports[p.index] = p
		n.options.Logger.Info("managing interface", "interface", p.name, "plan", plan.String())
		if err := p.attach(); err != nil {
			n.options.Logger.Error("cannot set up interface", "interface", p.name, "error", err)
		}
		if plan.master != "" {
			attrs.RawFlags = 0 // it has changed since this event
		}
	}
	n.linkState(ctx, p, attrs)
	n.publish()
	n.checkReady()
}

// linkState brings p up, and starts or stops DHCP with its carrier.
func (n *Network) linkState(ctx context.Context, p *port, attrs *netlink.LinkAttrs) {
	if attrs.Group != firewall.Outside { // before any packet arrives
		if err := netlink.LinkSetGroup(p.link(), firewall.Outside); err != nil && !errors.Is(err, unix.ENODEV) {
			n.options.Logger.Error("the firewall does not protect interface", "interface", p.name, "error", err)
		}
	}
	up := attrs.RawFlags&unix.IFF_UP != 0
	if !up {
		p.configured = false // the kernel drops routes with the link
		if err := bringUp(p); errors.Is(err, unix.ENODEV) {
			return // unplugged; the kernel's event follows
		} else if err != nil {
			n.options.Logger.Error("cannot bring up interface", "interface", p.name, "error", err)
			return
		}
	}
	if !p.configured {
		if err := p.applyStatic(); err != nil {
			n.options.Logger.Error("cannot configure interface", "interface", p.name, "error", err)
		}
		p.configured = true
		if p.lease != nil {
			n.apply(p, nil, p.lease)
		}
	}
	// IFF_RUNNING follows IFF_LOWER_UP when packets really go out. An earlier DHCP message would be lost, which costs
	// a second of the boot.
	const both = unix.IFF_LOWER_UP | unix.IFF_RUNNING
	carrier := up && attrs.RawFlags&both == both
	if carrier == p.carrier {
		return
	}
	p.carrier = carrier
	n.options.Logger.Info("carrier", "interface", p.name, "present", carrier)
	switch {
	case !p.plan.dhcp:
	case carrier:
		n.startClient(ctx, p)
	default:
		p.stop() // keep the lease: a cable that is out for a moment must not cost the address
		index := p.index
		time.AfterFunc(n.options.FallbackAfter, func() { n.send(ctx, leaseEvent{index: index, unplugged: true}) })
	}
}

// startClient asks for a new lease: after somebody plugged a cable in, it may lead to another network.
func (n *Network) startClient(ctx context.Context, p *port) {
	p.stop()
	ctx, p.cancel = context.WithCancel(ctx)
	p.session++
	client := &dhcp.Client{Interface: p.name, Hostname: n.options.Hostname, Logger: n.options.Logger}
	switch {
	case p.lease != nil:
		client.Want = p.lease.Address.Addr()
	case p.kept != nil:
		client.Want = p.kept.Address.Addr()
	}
	index, session := p.index, p.session
	n.keepRunning(ctx, p.name, func() error {
		return client.Run(ctx, func(l *dhcp.Lease, lost error) {
			n.send(ctx, leaseEvent{index: index, session: session, lease: l, lost: lost})
		})
	})
	if !p.plan.noIPv6 {
		n.keepRunning(ctx, p.name, func() error {
			return client.RunIPv6(ctx, func(got dhcp.IPv6) { n.send(ctx, leaseEvent{index: index, session: session, ipv6: &got}) })
		})
	}
}

// keepRunning runs a client of the interface name in the background, until ctx ends.
func (n *Network) keepRunning(ctx context.Context, name string, run func() error) {
	n.clients.Go(func() {
		for {
			err := recovered(run)
			if ctx.Err() != nil {
				return
			}
			n.options.Logger.Error("DHCP client ended; starting it again", "interface", name, "error", err)
			if retry.Pause(ctx, time.Minute) != nil {
				return
			}
		}
	})
}

func (n *Network) send(ctx context.Context, event leaseEvent) {
	select {
	case n.leases <- event:
	case <-ctx.Done():
	}
}

func (n *Network) leaseChanged(ctx context.Context, event leaseEvent) {
	p := n.ports[event.index]
	switch {
	case p == nil:
		return
	case event.unplugged:
		n.reviewLeases()
		return
	case event.expired:
		if p.lease == nil || p.fallback || time.Since(p.lease.Obtained) < p.lease.Expire {
			return // renewed meanwhile, or kept
		}
		event.lost = dhcp.ErrExpired
	case event.session != p.session:
		return // from a client that was stopped
	case event.ipv6 != nil:
		if err := p.applyIPv6(*event.ipv6); err != nil {
			n.options.Logger.Error("cannot apply DHCPv6 lease", "interface", p.name, "error", err)
		}
		n.publish()
		n.writeResolvConf()
		return
	}
	if event.lease == nil && errors.Is(event.lost, dhcp.ErrExpired) && n.keepExpired(p) {
		return
	}
	old := p.lease
	p.lease, p.fallback = event.lease, false
	n.apply(p, old, p.lease)
	if p.expiry != nil {
		p.expiry.Stop()
	}
	switch {
	case p.lease != nil:
		index := p.index
		p.expiry = time.AfterFunc(p.lease.Expire-time.Since(p.lease.Obtained), func() {
			n.send(ctx, leaseEvent{index: index, expired: true})
		})
		n.reviewLeases()
		n.saveLease(p)
	case !errors.Is(event.lost, dhcp.ErrExpired):
		n.forgetLease(p) // a server said that the address is not ours
	}
	n.publish()
	n.writeResolvConf()
	n.checkReady()
}

// apply replaces the lease old by the lease now in the kernel. Either may be nil.
func (n *Network) apply(p *port, old, now *dhcp.Lease) {
	if now == nil && old == nil {
		return
	}
	if err := p.applyLease(old, now); err != nil {
		n.options.Logger.Error("cannot apply DHCP lease", "interface", p.name, "error", err)
	}
	switch {
	case now == nil:
		n.options.Logger.Warn("address withdrawn", "interface", p.name, "address", old.Address)
	case old == nil || old.Address != now.Address:
		n.options.Logger.Info("address", "interface", p.name, "address", now.Address, "server", now.Server, "lease", now.Expire)
	}
}

// publish copies the ports for other goroutines, and their addresses for other processes.
func (n *Network) publish() {
	n.writeAddresses()
	var all []managed
	for _, p := range n.ports {
		all = append(all, managed{p.index, p.name, p.String(), p.plan.name, p.lease, p.ipv6, p.carrier, p.lease != nil && !p.fallback})
	}
	slices.SortFunc(all, func(a, b managed) int { return a.index - b.index })
	n.mu.Lock()
	defer n.mu.Unlock()
	n.managed = all
}

// writeAddresses brings AddressFile up to date.
func (n *Network) writeAddresses() {
	var all []netip.Addr
	for _, p := range n.ports {
		all = append(all, p.ownAddresses()...)
	}
	slices.SortFunc(all, netip.Addr.Compare)
	if n.options.AddressFile == "" || slices.Equal(all, n.written) {
		return
	}
	if err := ownaddress.Write(n.options.AddressFile, all); err != nil {
		n.options.Logger.Error("the node may take an address that other software has added", "error", err)
		return
	}
	n.written = all
}

func (n *Network) snapshot() []managed {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.managed
}

// checkReady closes ready as soon as one interface has its static configuration, a lease, or an IPv6 address with a
// route. If that takes too long, the address of a kept lease is enough.
func (n *Network) checkReady() {
	if n.isReady {
		return
	}
	for _, p := range n.ports {
		// A static address does not need a cable: the machine must start in a shop whose switch is off.
		hasAddress := p.lease != nil || p.configured && len(p.plan.addresses) > 0
		if hasAddress || p.carrier && hasIPv6(p.index) {
			n.isReady = true
			close(n.ready)
			return
		}
	}
	if n.late && n.fallBack() {
		n.isReady = true
		close(n.ready)
	}
}

// Wait returns nil as soon as others can reach the machine through one interface. After that it always returns nil.
// If ctx ends before, its error says what the interfaces wait for.
func (n *Network) Wait(ctx context.Context) error {
	select {
	case <-n.ready:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("no network yet (%s): %w", n, ctx.Err())
	}
}

// String describes the state of each managed interface.
func (n *Network) String() string {
	var all []string
	for _, m := range n.snapshot() {
		all = append(all, m.name+": "+m.state)
	}
	if len(all) == 0 {
		return "no interface found"
	}
	return strings.Join(all, ", ")
}

// Addresses returns the global addresses of the managed interfaces, in the order of the interfaces.
func (n *Network) Addresses() []netip.Prefix {
	var all []netip.Prefix
	for _, m := range n.snapshot() {
		all = append(all, globalAddresses(m.index)...)
	}
	return all
}

// NTPServers returns the time servers that DHCP named.
func (n *Network) NTPServers() []netip.Addr {
	var all []netip.Addr
	for _, m := range n.snapshot() {
		if m.lease != nil {
			all = append(all, m.lease.NTP...)
		}
	}
	return all
}
