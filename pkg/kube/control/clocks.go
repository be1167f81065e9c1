package control

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// maxSkew is by how much clocks may differ. Certificates begin 5 min before they are signed, and those who check them
	// allow no more; see nodecert.
	maxSkew = 10 * time.Minute
	// apiserverLeases selects the Leases in kube-system that API servers renew.
	apiserverLeases = "apiserver.kubernetes.io/identity=kube-apiserver"
	// apiserverRenewal is between two renewals. Each comparison must hear all servers, or no majority finds a wrong clock.
	apiserverRenewal = clockInterval * 9 / 10
	// clockInterval is between two comparisons. clockLooks comparisons in a row must find a difference before it is reported.
	clockInterval, clockLooks = 30 * time.Second, 4
	// clockRepeat is how often the same difference is reported.
	clockRepeat = 30 * time.Minute
	// clockLimit bounds a request.
	clockLimit = 10 * time.Second
)

// clocks reports when this server's clock is wrong: when it differs from those of the other servers. Each API server writes
// the time of its clock into a Lease. A Lease that did not change since the last comparison is that of a server that is off.
//
// After a power cut, boards without a battery have a wrong clock until a time server answers, each one a little later than
// the others. So a single difference says nothing.
type clocks struct {
	node   string
	client kubernetes.Interface
	board  *problem.Board
	log    *slog.Logger
	now    func() time.Time
	wrong  chan string // gets the report when most servers agree that this one is wrong: another one must lead

	renewed  map[string]time.Time // by name of the Lease, at the last comparison
	differed int                  // comparisons in a row that found a difference
	reported time.Time            // zero: the clock is right, as far as is known
}

func newClocks(o Options, client kubernetes.Interface, log *slog.Logger) *clocks {
	return &clocks{node: o.Node, client: client, board: o.Problems, log: log, now: time.Now, wrong: make(chan string, 1)}
}

// run compares until ctx ends.
func (c *clocks) run(ctx context.Context) error {
	for {
		others, err := c.look(ctx)
		if err != nil {
			c.log.Debug("clocks not compared", "error", err)
		} else if len(others) > 0 {
			c.judge(ctx, compareClocks(others))
		}
		if retry.Pause(ctx, clockInterval) != nil {
			return nil
		}
	}
}

// otherClock is the clock of another server.
type otherClock struct {
	server string
	ahead  time.Duration // of this server's
}

// look returns the clocks of the servers that renewed their Leases since the last look.
func (c *clocks) look(ctx context.Context) ([]otherClock, error) {
	ctx, cancel := context.WithTimeout(ctx, clockLimit)
	defer cancel()
	leases := c.client.CoordinationV1().Leases(metav1.NamespaceSystem)
	list, err := leases.List(ctx, metav1.ListOptions{LabelSelector: apiserverLeases, ResourceVersion: "0"})
	if err != nil {
		return nil, err
	}
	before, now := c.renewed, c.now()
	c.renewed = make(map[string]time.Time)
	var all []otherClock
	for _, l := range list.Items {
		if l.Spec.RenewTime == nil {
			continue
		}
		c.renewed[l.Name] = l.Spec.RenewTime.Time
		server := strings.ToLower(l.Labels[corev1.LabelHostname]) // as nodes are named
		if was, known := before[l.Name]; known && server != c.node && !was.Equal(l.Spec.RenewTime.Time) {
			all = append(all, otherClock{server, l.Spec.RenewTime.Sub(now).Round(time.Second)})
		}
	}
	return all, nil
}

// difference is what speaks against the own clock. It is zero when more than half of all servers agree with it: then the
// others report themselves.
type difference struct {
	off      time.Duration // the own clock is behind by so much
	by       []string      // the servers that say so
	outvoted bool          // they are more than half of all servers
}

func compareClocks(others []otherClock) difference {
	far := slices.DeleteFunc(slices.Clone(others), func(o otherClock) bool { return o.ahead.Abs() <= maxSkew })
	all := len(others) + 1
	if 2*len(far) < all {
		return difference{}
	}
	slices.SortFunc(far, func(a, b otherClock) int { return int(a.ahead/time.Second - b.ahead/time.Second) })
	d := difference{off: far[len(far)/2].ahead}
	for _, o := range far {
		if (o.ahead - d.off).Abs() <= maxSkew {
			d.by = append(d.by, o.server)
		}
	}
	slices.Sort(d.by)
	d.outvoted = 2*len(d.by) > all
	return d
}

// judge reports a difference that lasts, and that it is over.
func (c *clocks) judge(ctx context.Context, d difference) {
	if len(d.by) == 0 {
		if c.differed = 0; !c.reported.IsZero() {
			c.reported = time.Time{}
			c.log.Info("the clocks of the servers agree again")
			c.board.Set("clocks")
			select {
			case <-c.wrong: // nobody took it: this server does not lead
			default:
			}
		}
		return
	}
	if c.differed++; c.differed < clockLooks || !c.reported.IsZero() && time.Since(c.reported) < clockRepeat {
		return
	}
	c.reported = time.Now()
	wrong := d.problem()
	text := wrong.String()
	c.log.Error("wrong clock", "error", text)
	c.board.Set("clocks", wrong)
	ctx, cancel := context.WithTimeout(ctx, clockLimit)
	defer cancel()
	err := nodeevent.Create(ctx, c.client, nodeevent.Event{Node: c.node, At: c.now(), Warning: true, Reason: "WrongClock", Message: text})
	if err != nil {
		c.log.Warn("wrong clock: no event", "error", err)
	}
	if d.outvoted {
		select {
		case c.wrong <- text:
		default: // it holds an earlier one
		}
	}
}

func (d difference) problem() problem.Problem {
	direction := "ahead of"
	if d.off > 0 {
		direction = "behind"
	}
	return problem.ServerClockWrong.New("", "the clock of this server is %v %s that of %s", d.off.Abs(), direction, strings.Join(d.by, ", "))
}
