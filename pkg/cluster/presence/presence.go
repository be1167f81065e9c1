// Package presence tells a server within seconds that another machine is gone. Kubernetes takes 50 s, because it looks only at a Lease
// that each kubelet renews every 10 s, and each renewal is a write to the disks of all servers.
//
// A machine counts as gone if all three signs of life have stopped:
//
//   - data in its tunnel, which has some at least every 4.5 s
//   - answers to pings, which its kernel gives even if its processes restart or starve
//   - renewals of its Leases, which may reach the cluster through another server
package presence

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// A machine that has been quiet for doubt gets a ping in each round.
	doubt, round = 3 * time.Second, 750 * time.Millisecond
	// misses is how many pings it must have missed. Time alone would not do: this process may have stood still.
	misses = 4
	// The silence after which a machine is gone: usually, if this server has not heard it since it began, and if only its Leases get through.
	silence, firstSilence, relayedSilence = 6 * time.Second, 20 * time.Second, 45 * time.Second
	// lateRenewal is how long after a machine's last packet a renewal may still be one that it sent before.
	lateRenewal = 8 * time.Second
	// together is how far apart machines may fall silent for the same cause. Their batteries and power supplies differ.
	together = 30 * time.Second
	// rest is the time between two looks for other machines while there are none.
	rest = 10 * time.Second
)

// Kind says what a machine's silence most likely means. The later kinds are less sure that the machine has failed.
type Kind int

const (
	present Kind = iota
	// Failure is a machine that fell silent while most others went on.
	Failure
	// Outage is one that fell silent with most others, or was not heard since this server began. The shop has lost its power, and the
	// machine may come back soon.
	Outage
	// Isolation is one of several that fell silent and left none. This server may have lost its own network.
	Isolation
)

func (k Kind) String() string { return [...]string{"present", "failure", "outage", "isolation"}[k] }

// Loss is a machine that is gone.
type Loss struct {
	Node  string
	Kind  Kind
	Since time.Time // its last sign of life, or when this server began to listen
}

// Options say whom a Monitor watches.
type Options struct {
	Others    func() []string // the nodes of the cluster, without this server's
	Addresses func(node string) []netip.Addr
	Ping      func(ctx context.Context, addresses []netip.Addr, wait time.Duration) (answered map[netip.Addr]bool, err error)
	Log       *slog.Logger
}

// Monitor watches the other machines. Its methods may be called at any time.
type Monitor struct {
	o Options

	mu       sync.Mutex
	machines map[string]*machine
	renewals map[string]time.Time // by Lease: the last one that was seen, by its holder's clock
	changed  chan struct{}
}

// machine is what a Monitor knows of another one.
type machine struct {
	heard   time.Time // its last packet, or when the monitor first knew of it
	met     bool      // it has sent a packet
	renewed time.Time // when a Lease of it last changed
	missed  int       // pings since heard
	kind    Kind
}

// New returns a monitor, which judges while Run runs.
func New(o Options) *Monitor {
	return &Monitor{o: o, machines: map[string]*machine{}, renewals: map[string]time.Time{}, changed: make(chan struct{})}
}

// Heard takes in that a node has sent data.
func (m *Monitor) Heard(node string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hear(node)
}

func (m *Monitor) hear(node string) {
	if m.machines[node] == nil {
		m.machines[node] = &machine{}
	}
	other := m.machines[node]
	other.heard, other.met, other.missed = time.Now(), true, 0
	m.become(node, present)
}

// Renewed takes in that a node holds a Lease, and last renewed it at that time by its own clock. Only a change of that time counts.
func (m *Monitor) Renewed(node, lease string, at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before, seen := m.renewals[lease]
	m.renewals[lease] = at
	if other := m.machines[node]; other != nil && seen && !before.Equal(at) {
		other.renewed = time.Now()
		m.become(node, present)
	}
}

// Losses returns the machines that are gone, by name, and a channel that is closed when they change.
func (m *Monitor) Losses() (all []Loss, changed <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for node, other := range m.machines {
		if other.kind != present {
			all = append(all, Loss{node, other.kind, other.heard})
		}
	}
	slices.SortFunc(all, func(a, b Loss) int { return strings.Compare(a.Node, b.Node) })
	return all, m.changed
}

// Gone reports whether a node is among the Losses.
func (m *Monitor) Gone(node string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	other := m.machines[node]
	return other != nil && other.kind != present
}

// Run pings and judges until ctx ends. While it cannot ping, no machine counts as gone.
func (m *Monitor) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		begin := time.Now()
		doubtful, pause := m.doubtful(m.o.Others())
		if len(doubtful) > 0 {
			if err := m.ask(ctx, doubtful); err != nil {
				m.o.Log.Warn("cannot ping the other machines; a dead one is noticed only after 50 s", "error", err)
				pause = time.Hour
			}
		}
		_ = retry.Pause(ctx, pause-time.Since(begin)) // the loop sees when ctx ended
	}
	return nil
}

// doubtful makes others the machines to watch. It returns those to ping now, and the time until it must be asked again.
func (m *Monitor) doubtful(others []string) (nodes []string, pause time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for node := range m.machines {
		if !slices.Contains(others, node) {
			m.become(node, present)
			delete(m.machines, node)
		}
	}
	pause = rest
	for _, node := range others {
		if m.machines[node] == nil {
			m.machines[node] = &machine{heard: now}
		}
		other := m.machines[node]
		if other.missed > 0 && other.missed < misses { // the verdict will depend on who else is gone
			return others, round
		}
		left := doubt - now.Sub(other.heard)
		if left <= 0 {
			nodes = append(nodes, node)
		}
		pause = min(pause, max(left, round))
	}
	return nodes, pause
}

// ask pings machines, and then judges all.
func (m *Monitor) ask(ctx context.Context, nodes []string) error {
	owners := map[netip.Addr]string{}
	for _, node := range nodes {
		for _, a := range m.o.Addresses(node) {
			owners[a] = node
		}
	}
	begin := time.Now()
	answered, err := m.o.Ping(ctx, slices.Collect(maps.Keys(owners)), round)
	if err != nil || ctx.Err() != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for a, node := range owners {
		if answered[a] {
			m.hear(node)
		}
	}
	for _, node := range nodes {
		if other := m.machines[node]; other.heard.Before(begin) {
			other.missed++
		}
	}
	for node, other := range m.machines {
		settled := other.kind != present && time.Since(other.heard) > together+silence
		if other.isSilent(time.Now()) && !settled { // a kind never gets surer: the others of an outage return one by one
			m.become(node, max(other.kind, m.kindOf(other)))
		}
	}
	return nil
}

func (other *machine) isSilent(now time.Time) bool {
	limit, renewalLimit := silence, silence
	if !other.met {
		limit = firstSilence
	}
	if other.renewed.Sub(other.heard) > lateRenewal {
		renewalLimit = relayedSilence
	}
	return other.missed >= misses && now.Sub(other.heard) >= limit && now.Sub(other.renewed) >= renewalLimit
}

// kindOf judges a silent machine. Those that have been off for long count for neither side.
func (m *Monitor) kindOf(silent *machine) Kind {
	var fallen, living int
	for _, other := range m.machines {
		if other.missed == 0 {
			living++
		} else if other.heard.Sub(silent.heard).Abs() < together {
			fallen++
		}
	}
	switch {
	case fallen > 1 && living == 0:
		return Isolation
	case fallen > 1 && fallen > living, !silent.met:
		return Outage
	}
	return Failure
}

func (m *Monitor) become(node string, kind Kind) {
	if m.machines[node].kind == kind {
		return
	}
	m.machines[node].kind = kind
	m.o.Log.Info("a machine's presence has changed", "node", node, "to", kind.String())
	close(m.changed)
	m.changed = make(chan struct{})
}
