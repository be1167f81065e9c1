package control

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"

	"github.com/cairn-os/cairn/pkg/cluster/presence"
)

// testLeadershipOf returns one that works on a fake cluster, whose lease the holder has if it is not empty.
func testLeadershipOf(t *testing.T, lease string, controllers func(context.Context, func()) error) (*leadership, *fake.Clientset) {
	t.Helper()
	o := DefaultOptions("shop-1")
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	others := presence.New(presence.Options{
		Others: func() []string { return []string{"shop-2"} }, Addresses: func(string) []netip.Addr { return nil }, Log: log,
		Ping: func(context.Context, []netip.Addr, time.Duration) (map[netip.Addr]bool, error) { return nil, nil },
	})
	l, err := newLeadership(o, &rest.Config{Host: "http://127.0.0.1:1"}, log, others, controllers)
	if err != nil {
		t.Fatal(err)
	}
	client := fake.NewClientset()
	l.client = client
	if lease != "" {
		seconds, now := int32(4), metav1.NowMicro()
		_, err := client.CoordinationV1().Leases(leaseNamespace).Create(t.Context(), &coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{Name: leaseName, Namespace: leaseNamespace},
			Spec:       coordinationv1.LeaseSpec{HolderIdentity: &lease, LeaseDurationSeconds: &seconds, RenewTime: &now, AcquireTime: &now},
		}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
	}
	return l, client
}

// willing are controllers that begin and end at once.
func willing(ctx context.Context, started func()) error {
	started()
	<-ctx.Done()
	return nil
}

// TestLeaseOfOwnNode takes over at once what a dead process of the same node held, and waits for that of another one.
func TestLeaseOfOwnNode(t *testing.T) {
	for _, tt := range []struct {
		held           string
		atLeast, limit time.Duration
	}{
		{"", 0, time.Second},
		{"shop-1_dead", 0, time.Second},
		{"shop-10_x", 3 * time.Second, 10 * time.Second},
	} {
		t.Run(tt.held, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				leading := make(chan struct{})
				l, client := testLeadershipOf(t, tt.held, func(ctx context.Context, started func()) error {
					close(leading)
					return willing(ctx, started)
				})
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error, 1)
				begin := time.Now()
				go func() { done <- l.run(ctx) }()
				if tt.atLeast > 0 { // another server's lease: this one is a follower, and ready
					if err := l.awaitSettled(ctx); err != nil || time.Since(begin) > time.Second || l.leader() != "shop-10" {
						t.Errorf("settled with %v after %s, following %q", err, time.Since(begin), l.leader())
					}
				}
				select {
				case <-leading:
				case <-time.After(tt.limit):
					t.Fatalf("not leading after %s", tt.limit)
				}
				if took := time.Since(begin); took < tt.atLeast {
					t.Errorf("leading after %s; want at least %s", took, tt.atLeast)
				}
				cancel()
				if err := <-done; err != nil {
					t.Error(err)
				}
				lease, err := client.CoordinationV1().Leases(leaseNamespace).Get(t.Context(), leaseName, metav1.GetOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if h := lease.Spec.HolderIdentity; h != nil && *h != "" {
					t.Errorf("after an orderly stop %q has the lease; want nobody", *h)
				}
			})
		})
	}
}

// TestLeaseWrites counts how often a leader writes.
func TestLeaseWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, client := testLeadershipOf(t, "", willing)
		l.times = leaseTimes{lasts: 3 * time.Second, deadline: 2 * time.Second, retry: 100 * time.Millisecond, renew: 450 * time.Millisecond}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if err := l.run(ctx); err != nil {
			t.Fatal(err)
		}
		writes := 0
		for _, a := range client.Actions() {
			if a.GetVerb() == "update" {
				writes++
			}
		}
		// 20 tries in 2 s, of which each fifth is written, and the release.
		if writes < 3 || writes > 6 {
			t.Errorf("%d writes in 2 s; want about 4", writes)
		}
	})
}

func TestControllersThatDoNotEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		boom := errors.New("controller shutdown timeout reached")
		l, client := testLeadershipOf(t, "", func(ctx context.Context, started func()) error {
			started()
			<-ctx.Done()
			return boom
		})
		done := make(chan error, 1)
		go func() { done <- l.run(t.Context()) }()
		if err := l.awaitSettled(t.Context()); err != nil {
			t.Fatal(err)
		}
		client.PrependReactor("update", "leases", func(clienttesting.Action) (bool, runtime.Object, error) { // the store is away
			return true, nil, errors.New("no leader")
		})
		select {
		case err := <-done:
			if !errors.Is(err, errControllersStuck) || !errors.Is(err, boom) {
				t.Errorf("run = %v; want it to end the process", err)
			}
		case <-time.After(20 * time.Second):
			t.Error("still running: controllers of two servers could be at work")
		}
	})
}

// TestAloneKeepsLease has a store that fails for longer than the lease lasts: the only server of a cluster goes on, one of several
// ends its controllers. A conflict ends them only if somebody else turns out to have the lease.
func TestAloneKeepsLease(t *testing.T) {
	silent := errors.New("the store does not answer")
	conflict := apierrors.NewConflict(coordinationv1.Resource("leases"), leaseName, errors.New("it has been modified"))
	one, two := []string{"192.0.2.1"}, []string{"192.0.2.1", "192.0.2.2"}
	for _, tt := range []struct {
		name    string
		servers []string
		write   error  // the answer to each renewal
		holder  string // of the lease that is read; empty if reads fail too
		earlier string // holder of the lease before the start; empty in a new cluster
		atOnce  bool   // the failure comes before the first renewal
		keeps   bool
	}{
		{name: "alone", servers: one, write: silent, keeps: true},
		{name: "one of two", servers: two, write: silent},
		{name: "alone, at its first start", servers: one, write: silent, atOnce: true, keeps: true},
		{name: "alone, at a later start", servers: one, write: silent, earlier: "shop-1_dead", atOnce: true, keeps: true},
		{name: "one of two, at its start", servers: two, write: silent, atOnce: true},
		{name: "alone, and a write landed late", servers: one, write: conflict, keeps: true},
		{name: "alone, but another took it", servers: one, write: conflict, holder: "shop-2_x"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var over atomic.Bool
				l, client := testLeadershipOf(t, tt.earlier, func(ctx context.Context, started func()) error {
					defer over.Store(true)
					return willing(ctx, started)
				})
				_, err := client.DiscoveryV1().EndpointSlices("default").Create(t.Context(), &discoveryv1.EndpointSlice{
					ObjectMeta: metav1.ObjectMeta{Name: "kubernetes"}, Endpoints: []discoveryv1.Endpoint{{Addresses: tt.servers}},
				}, metav1.CreateOptions{})
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error, 1)
				go func() { done <- l.run(ctx) }()
				if err := l.awaitSettled(ctx); err != nil {
					t.Fatal(err)
				}
				if !tt.atOnce {
					time.Sleep(l.times.renew + 3*l.times.retry)
				}
				client.PrependReactor("*", "*", func(a clienttesting.Action) (bool, runtime.Object, error) {
					switch {
					case a.Matches("update", "leases"):
						return true, nil, tt.write
					case a.Matches("get", "leases") && tt.holder != "":
						return true, &coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{HolderIdentity: &tt.holder}}, nil
					}
					return true, nil, silent
				})
				time.Sleep(l.times.lasts + 2*time.Second)
				if len(tt.servers) == 1 {
					time.Sleep(l.times.alone) // its lease lasts that much longer
				}
				if over.Load() == tt.keeps {
					t.Errorf("the controllers ended: %v; want %v", over.Load(), !tt.keeps)
				}
				cancel()
				if err := <-done; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// TestHandOver gives the lease away when a controller asks for it, and leaves it to others for a while.
func TestHandOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var terms atomic.Int32
		l, client := testLeadershipOf(t, "", func(ctx context.Context, started func()) error {
			terms.Add(1)
			started()
			return errors.Join(errors.New("node shop-1 is being deleted"), ErrHandOver)
		})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- l.run(ctx) }()
		eventually(t, 3*time.Second, "release", func() bool {
			lease, err := client.CoordinationV1().Leases(leaseNamespace).Get(t.Context(), leaseName, metav1.GetOptions{})
			return err == nil && lease.Spec.HolderIdentity != nil && *lease.Spec.HolderIdentity == "" && terms.Load() == 1
		})
		select {
		case err := <-done:
			t.Errorf("run = %v; want it to go on as a follower", err)
		case <-time.After(2 * time.Second):
		}
		if terms.Load() != 1 {
			t.Errorf("leading %d times; want the others to have their chance", terms.Load())
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestNodeOfHolder(t *testing.T) {
	for identity, want := range map[string]string{"shop-1_ab12": "shop-1", "": "", "a.b_c": "a.b"} {
		if got := nodeOfHolder(identity); got != want {
			t.Errorf("nodeOfHolder(%q) = %q; want %q", identity, got, want)
		}
	}
}

// TestStuckControllersEndFirst has controllers that do not end, on a server whose store is away, with the times of a node:
// the process ends before the lease of another server can begin, which is lasts after the last renewal.
func TestStuckControllersEndFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, client := testLeadershipOf(t, "", func(_ context.Context, started func()) error {
			started()
			<-t.Context().Done() // not asked
			return nil
		})
		var away atomic.Bool
		var renewed atomic.Pointer[time.Time]
		client.PrependReactor("update", "leases", func(clienttesting.Action) (bool, runtime.Object, error) {
			if away.Load() {
				return true, nil, errors.New("no leader")
			}
			now := time.Now()
			renewed.Store(&now)
			return false, nil, nil
		})
		done := make(chan error, 1)
		go func() { done <- l.run(t.Context()) }()
		eventually(t, 10*time.Second, "renewal", func() bool { return renewed.Load() != nil })
		away.Store(true)
		select {
		case err := <-done:
			d := time.Since(*renewed.Load())
			if !errors.Is(err, errControllersStuck) || d >= l.times.lasts {
				t.Errorf("run = %v %v after the last renewal; want %v before %v", err, d, errControllersStuck, l.times.lasts)
			}
			t.Logf("ended %v after the last renewal: %v", d.Round(time.Millisecond), err)
		case <-time.After(30 * time.Second):
			t.Error("still running")
		}
	})
}

// TestLeaseTimes wants all of controllersGrace for the controllers, however late it is noticed that the lease is lost.
func TestLeaseTimes(t *testing.T) {
	l := nodeLease()
	rest := l.lasts - (l.renew + l.retry + l.deadline)
	if want := controllersGrace + leaseMargin; rest < want {
		t.Errorf("when the lease is lost %v are left; want %v", rest, want)
	}
	for _, tt := range []struct {
		name string
		ago  time.Duration
		kept bool
		want time.Duration
	}{
		{"soonest", l.deadline, false, l.lasts - l.deadline - leaseMargin},
		{"latest", l.renew + l.retry + l.deadline, false, 5500 * time.Millisecond},
		{"the machine stood still", time.Hour, false, leastGrace},
		{"alone, and kept", time.Minute, true, controllersGrace},
	} {
		now := time.Now()
		k := &lock{times: l, written: now.Add(-tt.ago), kept: tt.kept}
		if got := k.left(now); got != tt.want {
			t.Errorf("%s: left = %v; want %v", tt.name, got, tt.want)
		}
	}
}

// TestAloneWritesSeldom: the only server writes a long lease seldom, and a short one as soon as a second server is there.
func TestAloneWritesSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, client := testLeadershipOf(t, "", willing)
		l.times = nodeLease()
		var alone atomic.Bool
		alone.Store(true)
		client.PrependReactor("get", "endpointslices", func(clienttesting.Action) (bool, runtime.Object, error) {
			servers := []string{"192.0.2.1", "192.0.2.2"}
			if alone.Load() {
				servers = servers[:1]
			}
			return true, &discoveryv1.EndpointSlice{Endpoints: []discoveryv1.Endpoint{{Addresses: servers}}}, nil
		})
		var writes, seconds atomic.Int32
		client.PrependReactor("update", "leases", func(a clienttesting.Action) (bool, runtime.Object, error) {
			writes.Add(1)
			seconds.Store(*a.(clienttesting.UpdateAction).GetObject().(*coordinationv1.Lease).Spec.LeaseDurationSeconds)
			return false, nil, nil
		})
		go func() { _ = l.run(t.Context()) }()
		time.Sleep(10 * time.Minute)
		if writes.Load() > 11 || seconds.Load() != 80 {
			t.Errorf("alone: %d writes in 10 minutes, of a lease of %d s; want about 10, of 80 s", writes.Load(), seconds.Load())
		}
		alone.Store(false)
		time.Sleep(l.times.renew + 2*l.times.retry)
		if seconds.Load() != 20 {
			t.Errorf("beside another server the lease lasts %d s; want 20", seconds.Load())
		}
	})
}

// TestLeaseOfDeadMachine takes the lease early, but not from a server that only this one cannot hear.
func TestLeaseOfDeadMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leads atomic.Bool
		l, client := testLeadershipOf(t, "shop-2_x", func(ctx context.Context, started func()) error {
			leads.Store(true)
			defer leads.Store(false)
			return willing(ctx, started)
		})
		renewAsOther := func() {
			leases := client.CoordinationV1().Leases(leaseNamespace)
			lease, err := leases.Get(t.Context(), leaseName, metav1.GetOptions{})
			if err != nil {
				t.Fatal(err)
			}
			lease.Spec = coordinationv1.LeaseSpec{HolderIdentity: new("shop-2_x"), LeaseDurationSeconds: new(int32(20)), RenewTime: new(metav1.NowMicro())}
			if _, err := leases.Update(t.Context(), lease, metav1.UpdateOptions{}); err != nil {
				t.Fatal(err)
			}
			l.presence.Renewed("shop-2", leaseNamespace+"/"+leaseName, lease.Spec.RenewTime.Time)
		}
		renewAsOther()
		go func() { _ = l.presence.Run(t.Context()) }() // it returns no error
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- l.run(ctx) }()
		l.presence.Heard("shop-2")
		for range 20 {
			renewAsOther()
			if time.Sleep(4 * time.Second); leads.Load() {
				t.Fatal("took the lease from a server that renews it")
			}
		}
		l.presence.Heard("shop-2")
		renewAsOther()
		if time.Sleep(7 * time.Second); !leads.Load() {
			t.Fatal("does not lead 7 s after the holder's machine has died")
		}
		client.PrependReactor("update", "leases", func(a clienttesting.Action) (bool, runtime.Object, error) { // the fake has no versions
			own := *a.(clienttesting.UpdateAction).GetObject().(*coordinationv1.Lease).Spec.HolderIdentity == l.identity
			return own, nil, apierrors.NewConflict(coordinationv1.Resource("leases"), leaseName, errors.New("changed"))
		})
		renewAsOther()
		if time.Sleep(4500 * time.Millisecond); leads.Load() {
			t.Error("still leads after a renewal has shown another holder")
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
