package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"

	"github.com/cairn-os/cairn/pkg/cluster/presence"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// The lease kube-system/cairn-controllers says which server's controllers work. Its holder is the name of the server's node and a random
// text, separated by an underscore, which no name has.
const (
	leaseNamespace = metav1.NamespaceSystem
	leaseName      = "cairn-controllers"
)

// leaseTimes are the times of the lease.
//
// A holder that cannot renew gives up early, so that its controllers can end before another server takes over. In the worst case it
// skips a renewal for renew, tries again after retry, and gives up after deadline. With the times of a real cluster, 20 s - 3 s - 2 s -
// 9 s = 6 s are left. That is leaseMargin more than controllersGrace; see lock.left.
//
// The deadline leaves time for a request that hangs for leaseRequest, and for a second one. A store whose leader died, or whose disk
// pauses, answers again within this time.
//
// The lease is written less often than client-go asks for, as each write reaches the flash memory of every server.
type leaseTimes struct {
	lasts    time.Duration // from the last renewal until another server takes over
	deadline time.Duration // for the attempts to renew it
	retry    time.Duration // between two attempts to take or to renew it
	renew    time.Duration // between two renewals that are written
	alone    time.Duration // the same for the cluster's only server, whose lease lasts that much longer
}

// nodeLease returns the times of a real cluster. Another server takes over 20 s to 24 s after the last renewal by a process that died, at
// most 5 s after a server stopped in order, and at once when the holder's whole machine is gone; see lock.Get.
func nodeLease() leaseTimes {
	return leaseTimes{
		lasts: 20 * time.Second, deadline: 9 * time.Second, retry: 2 * time.Second, renew: 3 * time.Second, alone: time.Minute,
	}
}

const (
	// leaseRequest bounds a request for the lease.
	leaseRequest = 4 * time.Second
	// leaseMargin is the time between the end of a server's controllers and the earliest start of another server's.
	leaseMargin = 500 * time.Millisecond
	// leastGrace is how long the controllers may take to end if the lease had already expired when the server noticed it. This machine
	// stood still for long, and the controllers of another server already work.
	leastGrace = time.Second
)

// errControllersStuck ends the process: the controllers did not end, and must not work beside those of another server.
var errControllersStuck = errors.New("the controllers did not end in time when they had to")

// leadership runs this server's controllers while it holds the lease. Its states:
//
//	follower ── lease taken ──▶ leader ── lease lost ──▶ ending ── controllers ended ──▶ follower
//
// The apiserver, joining and tunnels work in all states.
type leadership struct {
	node     string
	client   kubernetes.Interface
	log      *slog.Logger
	times    leaseTimes
	identity string
	presence *presence.Monitor
	// controllers runs the controllers until its context ends, and calls started once they work.
	controllers func(ctx context.Context, started func()) error

	settled chan struct{} // closed once another server leads, or once the own controllers work
	once    sync.Once
	refused chan struct{} // closed once a write of the lease was refused
	refuse  func()
	board   *problem.Board
	elector atomic.Pointer[leaderelection.LeaderElector]
	lock    *lock // of this term; run's alone
	// wrongClock gets a report when this server's clock is wrong. Others would refuse the certificates that it signs, so it hands
	// over the lead.
	wrongClock <-chan string
}

func newLeadership(o Options, config *rest.Config, log *slog.Logger, others *presence.Monitor, controllers func(context.Context, func()) error) (*leadership, error) {
	times := o.lease
	if times == (leaseTimes{}) {
		times = nodeLease()
	}
	config = rest.CopyConfig(config)
	config.Timeout = min(leaseRequest, times.deadline/2) // leaves time for a second request if the first one hangs
	config.QPS = -1                                      // the lease's own times are the limit
	client, err := kubernetes.NewForConfig(rest.AddUserAgent(config, "lease"))
	if err != nil {
		return nil, err
	}
	refused := make(chan struct{})
	return &leadership{
		node: o.Node, client: client, log: log, times: times, controllers: controllers, presence: others,
		identity: o.Node + "_" + rand.String(8), settled: make(chan struct{}),
		refused: refused, refuse: sync.OnceFunc(func() { close(refused) }), board: o.Problems,
	}, nil
}

// leader returns the name of the node whose controllers work, as far as this server knows.
func (l *leadership) leader() string {
	if e := l.elector.Load(); e != nil {
		return nodeOfHolder(e.GetLeader())
	}
	return ""
}

func nodeOfHolder(identity string) string {
	node, _, _ := strings.Cut(identity, "_")
	return node
}

// run takes part in the election until ctx ends. If it returns an error, the process must end.
func (l *leadership) run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := l.term(ctx); err != nil {
			return err
		}
	}
	return nil
}

// term waits for the lease and leads. It returns when the lease is lost or ctx has ended, after the controllers have ended.
func (l *leadership) term(ctx context.Context) error {
	leading := make(chan struct{})
	lock := l.newLock()
	l.lock = lock
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: lock, Name: leaseName,
		LeaseDuration: l.times.lasts, RenewDeadline: l.times.deadline, RetryPeriod: l.times.retry,
		// Upstream would release while the controllers still work; release does it after them.
		ReleaseOnCancel: false,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { close(leading) },
			OnStoppedLeading: func() {},
			OnNewLeader:      l.observe,
		},
	})
	if err != nil {
		return fmt.Errorf("lease %s: %w", leaseName, err)
	}
	l.elector.Store(elector)
	// After the end of ctx, this server holds the lease until its controllers have ended.
	hold, letGo := context.WithCancel(context.WithoutCancel(ctx))
	lock.deposed = letGo
	lost := make(chan struct{})
	go func() { elector.Run(hold); close(lost) }()
	defer func() { letGo(); <-lost }()
	if !l.awaitLead(ctx, leading) {
		return nil
	}
	err = l.leadOn(ctx, lost)
	if err != nil && !errors.Is(err, ErrHandOver) {
		return err
	}
	letGo()
	<-lost
	lock.release(l.times.deadline / 2)
	if err != nil {
		l.log.Warn("another server is to lead", "error", err)
		_ = retry.Pause(ctx, l.times.lasts) // long enough for the others to try
	}
	return nil
}

// awaitLead waits until this server leads. It gives up when ctx ends, and when the holder's machine is gone: the next term asks for the
// lease at once, and this one only after up to 4.4 s.
func (l *leadership) awaitLead(ctx context.Context, leading <-chan struct{}) bool {
	for {
		_, changed := l.presence.Losses()
		select {
		case <-leading:
			return true
		case <-ctx.Done():
			return false
		case <-changed:
			if l.presence.Gone(l.leader()) {
				return false
			}
		}
	}
}

// leadOn runs the controllers, and starts them again whenever they ask for it. The server holds the lease all the time.
func (l *leadership) leadOn(ctx context.Context, lost <-chan struct{}) error {
	for {
		l.log.Info("controllers start", "holder", l.identity)
		err := l.lead(ctx, lost)
		if !errors.Is(err, errBeginAnew) {
			return err
		}
		l.log.Info("controllers ended to begin anew", "why", err)
		select {
		case <-lost:
			return nil
		case <-ctx.Done():
			return nil
		default:
		}
	}
}

// lead runs the controllers until the lease is lost, the clock turns out to be wrong, or ctx ends.
func (l *leadership) lead(ctx context.Context, lost <-chan struct{}) error {
	work, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	done := make(chan error, 1)
	go func() { done <- l.controllers(work, l.settle) }()
	var wrong string
	select {
	case err := <-done:
		if err == nil {
			err = errors.New("ended without being asked to")
		}
		return fmt.Errorf("controllers: %w", err)
	case <-lost:
		l.log.Warn("the lease is lost, the controllers end", "lease", leaseName, "holder", l.identity)
	case wrong = <-l.wrongClock:
	case <-ctx.Done():
	}
	stop()
	if err := l.end(ctx, done, lost); err != nil || wrong == "" {
		return err
	}
	return fmt.Errorf("%w: %s", ErrHandOver, wrong)
}

// end waits for the controllers, at most for controllersGrace. If the lease is lost, it waits no longer than until the controllers of
// another server may start.
func (l *leadership) end(ctx context.Context, done <-chan error, lost <-chan struct{}) error {
	grace, late := controllersGrace, time.NewTimer(controllersGrace)
	defer late.Stop()
	for {
		select {
		case err := <-done:
			// What the controllers ask for at this moment happens anyway.
			isRequest := errors.Is(err, errBeginAnew) || errors.Is(err, ErrHandOver)
			if err != nil && ctx.Err() == nil && !isRequest {
				return fmt.Errorf("%w: %w", errControllersStuck, err)
			}
			l.log.Info("controllers ended")
			debug.FreeOSMemory() // a follower does not need the controllers' caches
			return nil
		case <-lost:
			lost = nil
			grace = min(grace, l.lock.left(time.Now()))
			late.Reset(grace)
		case <-late.C:
			return fmt.Errorf("%w: %s", errControllersStuck, grace.Round(time.Millisecond))
		}
	}
}

// observe is called when another holder has the lease. A server that follows is ready once it knows the leader.
func (l *leadership) observe(identity string) {
	if identity != "" && identity != l.identity {
		l.log.Info("the controllers of another server are at work", "node", nodeOfHolder(identity))
		l.board.Set(leaseName)
		l.settle()
	}
}

// report gets the result of each write of the lease.
func (l *leadership) report(err error) {
	switch {
	case err == nil:
		l.board.Set(leaseName)
	case !transient(err) && !apierrors.IsNotFound(err) && !errors.Is(err, context.Canceled):
		l.board.Set(leaseName, failure(problem.ControllersNotRunning, "Lease "+leaseNamespace+"/"+leaseName, "not written, and the controllers need it", err))
		l.refuse()
	}
}

func (l *leadership) settle() { l.once.Do(func() { close(l.settled) }) }

// awaitSettled waits until another server leads, or until this server leads and its controllers work.
func (l *leadership) awaitSettled(ctx context.Context) error { return awaitClosed(ctx, l.settled) }
