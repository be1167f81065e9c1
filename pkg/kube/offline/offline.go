// Package offline keeps a node's pods and Services going while no API server answers, also across a reboot.
//
// While a server answers, the node keeps a record of all that it has been told. While none does, a stand-in answers the kubelet and the
// node's network from that record. DESIGN.md has the reasons.
package offline

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// writeDelay is how long changes are gathered before the record is written.
	writeDelay = 5 * time.Second
	// stalePatience is how long the record may be behind before that is a problem.
	stalePatience = 2 * time.Minute
	// serverInterval is how often the node checks that a server is there.
	serverInterval = 2 * time.Second
	// lossPatience is how long the servers may be away before the node's network gets the stand-in.
	lossPatience = 10 * time.Second
	// csiNodeTime lets the kubelet write its CSINode before it can write its Node. Otherwise it would report that as not Ready, and load
	// balancers would drop a machine that serves.
	csiNodeTime = 3 * time.Second
)

// Options say what the node is, and how it learns of its servers.
type Options struct {
	Files
	Client   kubernetes.Interface // never asks a stand-in
	PodsDir  string               // where the kubelet has a directory for each pod
	Patience time.Duration        // for a server at the start
	// Addresses are those that the kubelet will report, one of each family; nil: unknown. AwaitAddresses waits until a server has them.
	Addresses      []netip.Addr
	AwaitAddresses func(context.Context) error

	Admitted    <-chan struct{} // closed when a server has first accepted the node
	ServerReady func() bool     // by the balancer's checks
	Disconnect  func()          // ends all connections to the servers
	Removed     func() bool     // a server has said that the node was removed from the cluster
	Reserve     func(podaddress.ByPod) error

	Problems *problem.Board
	Log      *slog.Logger
}

// Keeper keeps the record of one node, and stands in for its servers.
type Keeper struct {
	Options
	hasRecord bool          // at the start
	offline   chan struct{} // see Offline

	mu       sync.Mutex // guards what follows
	recorder recorder
	last     record    // that was complete
	behind   time.Time // since when the record is not up to date; zero if it is
	frozen   bool
}

// New reads the record, and reserves the addresses of its pods. A record that is damaged or another node's counts as none.
func New(o Options) *Keeper {
	k := &Keeper{Options: o, offline: make(chan struct{})}
	k.recorder = recorder{node: o.Node, client: o.Client, changed: make(changes.Signal, 1), sources: map[query]*source{}}
	if err := k.boot(); err != nil {
		k.Log.Warn("offline record", "error", err)
	}
	if r := k.latest(); r != nil {
		k.hasRecord, k.last = true, *r
		k.reserve(k.last)
	}
	return k
}

// HasRecord reports whether the node can start without a server.
func (k *Keeper) HasRecord() bool { return k.hasRecord }

// Offline is closed when the node starts without a server.
func (k *Keeper) Offline() <-chan struct{} { return k.offline }

// latest returns the record, or nil.
func (k *Keeper) latest() *record {
	if k.forgetIfRemoved() {
		return nil
	}
	r, err := k.read(k.memory())
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			k.Log.Warn("offline record", "error", err)
		}
		return nil
	}
	return &r
}

func (k *Keeper) forgetIfRemoved() bool {
	if !k.Removed() {
		return false
	}
	if err := k.forget(); err != nil {
		k.Log.Error("offline record not deleted", "error", err)
	}
	return true
}

func (k *Keeper) reserve(r record) {
	if err := k.Reserve(addressesOf(r)); err != nil {
		k.Log.Warn("pods may get new addresses", "error", err)
	}
}

// Run works until ctx ends. It returns an error if a stand-in cannot listen.
func (k *Keeper) Run(ctx context.Context) error {
	patience := time.After(k.Patience)
	if !k.hasRecord {
		patience = nil
	}
	select {
	case <-ctx.Done():
	case <-k.Admitted:
	case <-patience:
		k.mu.Lock()
		first := k.last
		k.mu.Unlock()
		if err := k.startOffline(ctx, withOwnAddresses(first, k.Addresses)); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	if err := k.leave(); err != nil {
		return err
	}
	var recording sync.WaitGroup
	defer recording.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	recording.Go(func() { k.record(ctx) })
	return k.bridgeLosses(ctx)
}

// startOffline stands in for the servers until one accepts the node, or ctx ends.
func (k *Keeper) startOffline(ctx context.Context, r record) error {
	shown := forKubelet(r)
	kubelet, err := startStandIn(k.Log, Kubelet.socket(k.RunDir), shown)
	if err != nil {
		return err
	}
	stopKubelet := sync.OnceFunc(kubelet.stop)
	defer stopKubelet()
	stop, err := k.serveNetwork(ctx, r)
	if err != nil {
		return err
	}
	defer stop()
	k.Log.Warn("no server answers: the node starts from its record", "written", r.Written)
	k.Problems.Set("offline", running(r, k.hadServer())...)
	defer k.Problems.Set("offline")
	close(k.offline)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-k.Admitted:
			k.endReplaced(ctx, shown, kubelet.show)
			if retry.Pause(ctx, csiNodeTime) != nil {
				return nil
			}
			k.Log.Info("a server answers: the node leaves its record")
			if err := k.leave(); err != nil {
				return err
			}
			stopKubelet()
			_ = k.AwaitAddresses(ctx) // kube-proxy would exit if it saw older ones; it fails when ctx ends
			return nil
		case <-time.After(serverInterval):
		}
		if k.forgetIfRemoved() {
			shown = with[any](r, podsOf(r.Node), nil)
			kubelet.show(shown)
			k.Problems.Set("offline")
		}
	}
}

// serveNetwork stands in for the servers towards the node's network, until stop is called.
func (k *Keeper) serveNetwork(ctx context.Context, r record) (stop func(), err error) {
	r = r.withoutSecrets()
	s, err := startStandIn(k.Log, Network.socket(k.RunDir), withLiveEndpoints(r, nil))
	if err != nil {
		return nil, err
	}
	k.Disconnect() // a watch on a dead server would go on for most of a minute
	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	following.Go(func() { followEndpoints(ctx, k.Log, r, s.show) })
	return func() { cancel(); s.stop(); following.Wait() }, nil
}

// bridgeLosses serves the node's network each time that the servers are away, until ctx ends.
func (k *Keeper) bridgeLosses(ctx context.Context) error {
	for seen := time.Now(); retry.Pause(ctx, serverInterval) == nil; {
		if k.forgetIfRemoved() || k.ServerReady() {
			seen = time.Now()
			continue
		}
		if time.Since(seen) < lossPatience {
			continue
		}
		if r := k.latest(); r != nil && !k.serverAnswers(ctx) {
			stop, err := k.serveNetwork(ctx, *r)
			if err != nil {
				return err
			}
			k.Log.Warn("no server answers: Services and names follow the record")
			_ = retry.Poll(ctx, serverInterval, k.serverAnswers) // the loop ends if ctx has
			stop()
		}
		seen = time.Now()
	}
	return nil
}

// serverAnswers asks for the own Node. A server that fails a check of its health may still do that.
func (k *Keeper) serverAnswers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	_, err := k.Client.CoreV1().Nodes().Get(ctx, k.Node, metav1.GetOptions{})
	return err == nil
}

// record keeps the record up to date until ctx ends, and then writes it a last time.
func (k *Keeper) record(ctx context.Context) {
	defer k.Freeze()
	for {
		limit, delay := time.Hour, writeDelay
		if !k.update(ctx) {
			limit, delay = stalePatience/4, writeDelay/50 // answers are on their way
		}
		if !k.recorder.changed.Wait(ctx, limit) || retry.Pause(ctx, delay) != nil {
			return
		}
	}
}

// Freeze writes the record a last time. The machine calls it before it ends its pods for a shutdown, which would empty the record.
func (k *Keeper) Freeze() {
	ended, cancel := context.WithCancel(context.Background())
	cancel() // no source is to start
	k.update(ended)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.frozen = true
}

// update writes the record if it is complete, and reports whether it is up to date.
func (k *Keeper) update(ctx context.Context) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.frozen || k.Removed() {
		return true
	}
	r, missing, err := k.recorder.present(ctx)
	if err == nil && len(missing) > 0 {
		err = errors.New("no server has answered for " + string(missing[0].Resource))
	}
	if err == nil {
		r = withAbsent(r, k.last)
		k.last = r
		k.reserve(r)
		err = k.save(r)
	}
	if err != nil {
		if k.behind.IsZero() {
			k.behind = time.Now()
		}
		if time.Since(k.behind) > stalePatience && k.Keep != KeepNothing {
			k.Problems.Set("offline record", problem.OfflineRecordStale.New("", "the record for a start without a server is out of date: %s", err).From(k.behind))
		}
		return false
	}
	k.behind = time.Time{}
	if k.Keep != KeepNothing {
		k.Problems.Set("offline record", forecast(k.kept(r))...)
	}
	return true
}
