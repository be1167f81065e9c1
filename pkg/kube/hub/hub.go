// Package hub is the hub's end of package fleet. It accepts the links of sites, keeps their Sites, and serves the hub's own API.
// Nothing that a site sends reaches Kubernetes, except its report, as the bounded status of its own Site.
//
//	serve, services      which server is the hub, and on which port
//	definitions          what it needs in the cluster
//	accept, link         a connection, from its handshake to its end
//	sites, applicants    who has which key and name, and who waits
//	agents               the links of agents that reach no server
//	report, status       from hostile text to a Site's status; writer stores that
//	rollouts             what package waves decides, on its way to the sites
//	bundles              the way of a bundle to a site
//	tokens, approve, api what people ask
//	reach                who may reach a site, and at which level
//	proxy                kubectl and ssh on their way to a site
//	exec                 the commands of cairnctl --site
package hub

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/workqueue"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// Options say what a Hub needs.
type Options struct {
	Key      fleet.Key
	Config   *rest.Config   // of an administrator; its QPS limits the writes of statuses
	Log      *slog.Logger   // may be nil
	Problems *problem.Board // may be nil
}

// times are shorter in tests.
type times struct {
	settle time.Duration // after the start, in which sites have time to come back
	grace  time.Duration // for a lost link, which comes back within a minute
	review time.Duration // between two decisions while nothing changes
	tick   time.Duration // between two looks at what has run out
}

// Hub serves sites. Its methods may be called at any time, but only one Run or Serve works at a time.
type Hub struct {
	pin       fleet.Fingerprint
	tls       *tls.Config
	client    kubernetes.Interface
	objects   dynamic.Interface
	statuses  dynamic.Interface // has a rate limit of its own, so that no approval waits behind statuses
	log       *slog.Logger
	board     *problem.Board
	times     times
	transfers chan struct{} // has a value for each bundle under way

	mu sync.Mutex // guards state, and all that it points to
	state
}

// state is what one Run knows.
type state struct {
	ready      bool // Sites and tokens are loaded
	began      time.Time
	port       int
	sites      map[objectID]*site
	byName     map[string]*site // without those that are refused
	byKey      map[fleet.Fingerprint]*site
	byCA       map[fleet.Fingerprint][]*site
	revision   string // the newest resourceVersion of a Site
	room       int    // of each report, when shorten last looked
	applicants map[fleet.Fingerprint]*applicant
	tokens     map[string]storedToken // by ID
	rollouts   map[types.UID]*rollout
	bundles    map[objectID]*storedBundle
	ordering   bool      // a site may have an order or a turn
	decided    time.Time // when; zero after a change that may decide otherwise
	queue      workqueue.TypedRateLimitingInterface[objectID]
	unwritten  map[objectID]error // why the last write of a status failed
}

// New returns a Hub that does nothing yet.
func New(o Options) (*Hub, error) {
	certificate, err := o.Key.Certificate()
	if err != nil {
		return nil, fmt.Errorf("the hub's certificate: %w", err)
	}
	h := &Hub{
		pin: o.Key.Fingerprint(), log: o.Log, board: o.Problems,
		times:     times{settle: 5 * time.Minute, grace: 90 * time.Second, review: time.Minute, tick: 5 * time.Second},
		transfers: make(chan struct{}, maxTransfers),
		tls: &tls.Config{
			Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"},
			ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true,
		},
	}
	if h.log == nil {
		h.log = slog.New(slog.DiscardHandler)
	}
	var errs [3]error
	h.client, errs[0] = kubernetes.NewForConfig(o.Config)
	h.objects, errs[1] = dynamic.NewForConfig(o.Config)
	h.statuses, errs[2] = dynamic.NewForConfig(o.Config)
	return h, errors.Join(errs[:]...)
}

// Run defines Sites and their roles, and serves links on l until ctx ends. It closes l. It returns an error only if l fails.
func (h *Hub) Run(ctx context.Context, l net.Listener) error {
	defer l.Close()
	defer h.board.Set("hub")
	if retry.Until(ctx, time.Second, 30*time.Second, func() error { return h.define(ctx) }, func(err error, _ time.Duration) {
		h.log.Warn("Sites are not defined; trying again", "error", err)
		h.board.Set("hub", problem.HubNotServing.New("hub", "%s", problem.WithCause("the definition of Sites or a role is not written", err.Error())))
	}) != nil {
		return nil
	}
	h.board.Set("hub")
	h.reset(l.Addr())
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	defer h.queue.ShutDown()
	if err := errors.Join(
		h.followTokens(ctx, &running), h.followSites(ctx, &running), h.followRollouts(ctx, &running), h.followBundles(ctx, &running),
	); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	h.decide(time.Now()) // a site that is told no order drops the one that it has
	h.setReady(true)
	defer h.setReady(false)
	h.log.Info("hub is ready", "address", l.Addr())
	for range writers {
		running.Go(func() { h.writeStatuses(ctx) })
	}
	running.Go(func() { h.sweepTokens(ctx) })
	running.Go(func() { h.steer(ctx) })
	running.Go(func() {
		for retry.Pause(ctx, h.times.tick) == nil {
			h.board.Set("hub", h.expire(time.Now())...)
		}
	})
	return h.accept(ctx, l, &running)
}

func (h *Hub) reset(own net.Addr) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.state = state{
		began: time.Now(), room: fleet.MaxReport, sites: map[objectID]*site{}, byName: map[string]*site{}, byKey: map[fleet.Fingerprint]*site{},
		byCA: map[fleet.Fingerprint][]*site{}, rollouts: map[types.UID]*rollout{}, bundles: map[objectID]*storedBundle{}, ordering: true,
		applicants: map[fleet.Fingerprint]*applicant{}, tokens: map[string]storedToken{}, unwritten: map[objectID]error{},
		queue: workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[objectID](time.Second, time.Minute)),
	}
	if a, ok := own.(*net.TCPAddr); ok {
		h.port = a.Port
	}
}

func (h *Hub) setReady(ready bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ready = ready
}

// Ready reports whether the Hub has loaded all Sites and accepts links.
func (h *Hub) Ready() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ready
}

// expire ends what has run out, and returns the hub's problems.
func (h *Hub) expire(now time.Time) (found problem.List) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.sites {
		if s.forget(now.Add(-h.times.grace)) || h.isOffline(s, now) {
			h.refresh(s, now)
		}
	}
	h.shorten()
	h.dismissApplicants(now)
	if n := len(h.applicants); n > 0 {
		found = append(found, problem.SitesWaiting.New("hub", "sites that wait for their approval: %d", n))
	}
	for _, err := range h.unwritten { // one cause stands for all
		what := fmt.Sprintf("the status of %d Sites is not written", len(h.unwritten))
		return append(found, problem.SitesNotWritten.New("hub", "%s", problem.WithCause(what, err.Error())))
	}
	return found
}

// isOffline reports whether s must be marked as offline. One that has had no link since the hub's start may be on its way back.
func (h *Hub) isOffline(s *site, now time.Time) bool {
	return s.overdue() && (!s.lost.IsZero() || now.Sub(h.began) >= h.times.settle)
}
