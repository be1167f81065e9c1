package control

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestCompareClocks(t *testing.T) {
	const day = 24 * time.Hour
	for _, tt := range []struct {
		name   string
		others []otherClock
		want   difference
	}{
		{"alone", nil, difference{}},
		{"all agree", []otherClock{{"b", -9 * time.Minute}, {"c", 9 * time.Minute}}, difference{}},
		{"ahead of two", []otherClock{{"b", -3 * day}, {"c", -3*day - 9*time.Second}}, difference{-3 * day, []string{"b", "c"}, true}},
		{"behind two", []otherClock{{"c", day}, {"b", day}}, difference{day, []string{"b", "c"}, true}},
		{"the wrong one is another", []otherClock{{"b", 0}, {"c", day}}, difference{}},
		{"three opinions", []otherClock{{"b", day}, {"c", 2 * day}}, difference{2 * day, []string{"c"}, false}},
		{"two servers", []otherClock{{"b", day}}, difference{day, []string{"b"}, false}},
		{"two against two", []otherClock{{"b", day}, {"c", 0}, {"d", day}}, difference{day, []string{"b", "d"}, false}},
	} {
		if d := cmp.Diff(tt.want, compareClocks(tt.others), cmp.AllowUnexported(difference{})); d != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, d)
		}
	}
}

// clock is the clock of a server. It may be set at some time.
type clock struct {
	before, after time.Duration // how far it is ahead of the right time
	set           time.Duration // when it is set
	stands        bool          // the server is off
}

func (c clock) at(begin, at time.Time) time.Time {
	switch {
	case c.stands:
		return begin.Add(c.before).Round(0)
	case at.Sub(begin) >= c.set:
		return at.Add(c.after).Round(0)
	}
	return at.Add(c.before).Round(0)
}

// renewLeases has the API servers of server-0, server-1 and so on renew their Leases every 10 s, each at its own moment.
func renewLeases(client *fake.Clientset, all []clock) {
	begin := time.Now()
	client.PrependReactor("list", "leases", func(clienttesting.Action) (bool, runtime.Object, error) {
		list := &coordinationv1.LeaseList{}
		for number, c := range all {
			since := time.Since(begin) - time.Duration(number)*1700*time.Millisecond
			renewed := metav1.NewMicroTime(c.at(begin, time.Now().Add(-(since+time.Minute)%(10*time.Second))))
			list.Items = append(list.Items, coordinationv1.Lease{
				ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("apiserver-", number), Labels: map[string]string{
					"apiserver.kubernetes.io/identity": "kube-apiserver", corev1.LabelHostname: fmt.Sprint("Server-", number),
				}},
				Spec: coordinationv1.LeaseSpec{RenewTime: &renewed},
			})
		}
		return true, list, nil
	})
}

// TestWrongClock has a leader with a clock that others' differ from, or not: it gives the lead away when most agree that it
// is wrong, and only then.
func TestWrongClock(t *testing.T) {
	const day = 24 * time.Hour
	for _, tt := range []struct {
		name     string
		others   []clock
		reported bool
		yields   bool
	}{
		{"two others agree", []clock{{after: -3 * day}, {after: -3 * day}}, true, true},
		{"all are wrong in the same way", []clock{{}, {}}, false, false},
		{"single", nil, false, false},
		{"one other", []clock{{after: day}}, true, false},
		{"the others were switched off days ago", []clock{{before: -3 * day, stands: true}, {before: -3 * day, stands: true}}, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var terms atomic.Int32
				l, client := testLeadershipOf(t, "", func(ctx context.Context, started func()) error {
					terms.Add(1)
					return willing(ctx, started)
				})
				renewLeases(client, append([]clock{{}}, tt.others...))
				o := DefaultOptions("server-0")
				o.Problems = &problem.Board{}
				c := newClocks(o, client, slog.New(slog.DiscardHandler))
				l.wrongClock = c.wrong
				ctx, cancel := context.WithCancel(t.Context())
				var running sync.WaitGroup
				defer running.Wait()
				defer cancel()
				for _, run := range []func(context.Context) error{c.run, l.run} {
					running.Go(func() {
						if err := run(ctx); err != nil {
							t.Error(err)
						}
					})
				}
				var gone time.Time // by the lease itself: polling sees it later
				free := func() bool {
					lease, err := client.CoordinationV1().Leases(leaseNamespace).Get(t.Context(), leaseName, metav1.GetOptions{})
					if err != nil || lease.Spec.HolderIdentity == nil || *lease.Spec.HolderIdentity != "" {
						return false
					}
					gone = lease.Spec.RenewTime.Time
					return true
				}
				if tt.yields {
					eventually(t, 3*time.Minute, "lead given away", free)
					// Nobody takes the lease: then a wrong clock is better than no controllers, and there is no end of it.
					eventually(t, time.Minute, "second term", func() bool { return terms.Load() == 2 })
					if d := time.Since(gone); d < l.times.lasts {
						t.Errorf("it took the free lease after %v; want it left to others for %v", d, l.times.lasts)
					}
				}
				time.Sleep(4 * time.Minute)
				want := int32(1)
				if tt.yields {
					want = 2
				}
				if free() || terms.Load() != want {
					t.Errorf("lease free: %t, %d terms; want it to go on leading in term %d", free(), terms.Load(), want)
				}
				events, err := client.CoreV1().Events("default").List(t.Context(), metav1.ListOptions{})
				found := o.Problems.List()
				if err != nil || found.Has(problem.ServerClockWrong) != tt.reported || len(events.Items) != len(found) ||
					tt.reported && events.Items[0].Message != found[0].String() {
					t.Errorf("problems %v, events %v, %v; want both to tell of the clock: %t", found, events.Items, err, tt.reported)
				}
			})
		})
	}
}

// TestClocksThatJump has time servers set the clocks of servers that began with a wrong one. The first server compares its own
// with the others' for half an hour.
func TestClocksThatJump(t *testing.T) {
	const old, never = -100 * 24 * time.Hour, time.Hour
	set := func(at time.Duration) clock { return clock{before: old, set: at} }
	for _, tt := range []struct {
		name   string
		clocks []clock
		by     time.Duration // when it is reported at the latest; 0: never
		ends   bool          // it is over at the end
	}{
		{"all at the same second", []clock{set(65 * time.Second), set(65 * time.Second), set(65 * time.Second)}, 0, true},
		{"the first one, the others a minute later", []clock{set(60 * time.Second), set(120 * time.Second), set(120 * time.Second)}, 0, true},
		{"the first one a minute after the others", []clock{set(120 * time.Second), set(60 * time.Second), set(60 * time.Second)}, 0, true},
		{"the first one never", []clock{set(never), set(60 * time.Second), set(61 * time.Second)}, 5 * time.Minute, false},
		{"the first one much later", []clock{set(20 * time.Minute), set(60 * time.Second), set(61 * time.Second)}, 5 * time.Minute, true},
		{"the first one is set to another day", []clock{{after: old, set: time.Minute}, {}, {}}, 5 * time.Minute, false},
	} {
		for _, phase := range []time.Duration{0, 3 * time.Second, 7 * time.Second, 11 * time.Second, 17 * time.Second, 23 * time.Second} {
			t.Run(fmt.Sprint(tt.name, "/", phase), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					begin, client := time.Now(), fake.NewClientset()
					renewLeases(client, tt.clocks)
					time.Sleep(phase)
					o := DefaultOptions("server-0")
					o.Problems = &problem.Board{}
					c := newClocks(o, client, slog.New(slog.DiscardHandler))
					c.now = func() time.Time { return tt.clocks[0].at(begin, time.Now()) }
					ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
					defer cancel()
					go func() {
						if err := c.run(ctx); err != nil {
							t.Error(err)
						}
					}()
					var first time.Duration
					changes, wrong := 0, false
					for ; ctx.Err() == nil; time.Sleep(time.Second) {
						if o.Problems.List().Has(problem.ServerClockWrong) == wrong {
							continue
						}
						if changes, wrong = changes+1, !wrong; changes == 1 {
							first = time.Since(begin)
						}
					}
					if (first != 0) != (tt.by != 0) || first > tt.by {
						t.Errorf("reported after %v; want it by %v (0: never)", first, tt.by)
					}
					if over := !wrong && len(c.wrong) == 0; over != tt.ends || changes > 2 {
						t.Errorf("the problem lasts: %t, after %d changes; want its end: %t", wrong, changes, tt.ends)
					}
				})
			})
		}
	}
}

// testApiserverLeases hears the clock of a real apiserver.
func testApiserverLeases(t *testing.T, server *apiservertest.Server) {
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	c := newClocks(DefaultOptions("shop-1"), server.Client(t, apiservertest.Admin), slog.New(slog.DiscardHandler))
	c.now = func() time.Time { return time.Now().Add(48 * time.Hour) }
	var heard []otherClock
	eventually(t, 40*time.Second, "renewal of the apiserver's Lease", func() bool {
		all, err := c.look(t.Context())
		if err != nil {
			t.Error(err)
		}
		heard = all
		return len(all) > 0
	})
	if len(heard) != 1 || heard[0].server != strings.ToLower(host) || (heard[0].ahead+48*time.Hour).Abs() > time.Minute {
		t.Errorf("clocks %+v; want that of %s alone, 48 h behind", heard, host)
	}
}
