package hub

import (
	"context"
	"fmt"
	"net"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// leaseName is the Lease of the server that is the hub. Two hubs would each mark the other's sites offline.
const leaseName = "cairn-hub"

// Serve makes the server node the hub, on a port of all its addresses, until ctx ends. If another server is the hub, or the port is not
// free, it reports that as a problem and waits.
func (h *Hub) Serve(ctx context.Context, node string, port int) error {
	changed := make(chan struct{}, 1)
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: leaseName}, Client: h.client.CoordinationV1(),
			LockConfig: resourcelock.ResourceLockConfig{Identity: node},
		},
		LeaseDuration: time.Minute, RenewDeadline: 40 * time.Second, RetryPeriod: 15 * time.Second,
		// Only another holder ends the links. They outlast a store that does not answer.
		Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) {}, OnStoppedLeading: func() {}, OnNewLeader: func(string) {
			select {
			case changed <- struct{}{}:
			default:
			}
		}},
	})
	if err != nil {
		return err
	}
	go func() {
		for ctx.Err() == nil {
			elector.Run(ctx)
		}
	}()
	go h.reportServices(ctx, port)
	stop := func() {}
	defer func() { stop() }()
	late := time.After(requestLimit)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-late:
			h.board.Set("hub server", problem.HubNotServing.New("hub", "the Lease %s/%s is not written", metav1.NamespaceSystem, leaseName))
			continue
		case <-changed:
		}
		stop()
		stop, late = func() {}, nil
		if holder := elector.GetLeader(); holder != node {
			h.board.Set("hub server", problem.SecondHub.New("hub", "the server %s is the hub, so this one accepts no sites", holder))
			continue
		}
		own, cancel := context.WithCancel(ctx)
		done := make(chan struct{})
		go func() { defer close(done); h.listen(own, port) }()
		stop = func() { cancel(); <-done }
	}
}

// listen runs the hub on a port until ctx ends.
func (h *Hub) listen(ctx context.Context, port int) {
	_ = retry.Until(ctx, time.Second, 15*time.Second, func() error { // it fails only with ctx
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint(":", port))
		if err != nil {
			return err
		}
		h.board.Set("hub server")
		return h.Run(ctx, l)
	}, func(err error, _ time.Duration) {
		h.log.Warn("the hub does not listen; trying again", "error", err)
		h.board.Set("hub server", problem.HubNotServing.New("hub", "%s", problem.WithCause("it cannot listen on cairn.hub.port", err.Error())).
			WithRemedy("Stop the program that has the port, or choose another one. Cairn then tries again by itself."))
	})
}
