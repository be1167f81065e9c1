package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// outage is a fault that is done once to a cluster of each kind.
type outage struct {
	label, figure string
	roles         []role
	aim, limit    time.Duration
	// install adds to the tree of a machine before it starts. It may be nil.
	install func(context.Context, *machine) error
	// open deploys the application, and returns when it works.
	open func(context.Context, *cluster, owner) error
	// strike causes the fault, and returns how long the application was away. It returns errNever after limit.
	strike func(ctx context.Context, c *cluster, limit time.Duration) (time.Duration, error)
}

var errNever = errors.New("the application has not come back")

// outageAddress is the last byte of the first machine's address. The two clusters have the same, since one runs after the other.
const outageAddress = 23

func (r *run) measureOutage(ctx context.Context, o outage) error {
	var seconds pair[float64]
	for i, k := range r.kinds() {
		took, err := r.suffer(ctx, k, o)
		switch {
		case errors.Is(err, errNever):
			seconds[i] = math.Inf(1)
			r.notes = append(r.notes, fmt.Sprintf("%s: \"never\" means that %s was given up after %s", o.label, k.name(), o.limit))
		case err != nil:
			return fmt.Errorf("%s: %w", k.name(), err)
		default:
			seconds[i] = took.Seconds()
		}
	}
	r.add(o.figure, "s", bench.AtMost(o.aim.Seconds()), seconds[0], seconds[1])
	return nil
}

// suffer takes a new cluster through an outage.
func (r *run) suffer(ctx context.Context, k kind, o outage) (took time.Duration, err error) {
	r.step.Update("install " + k.name())
	c, err := newCluster(ctx, k, r.Dir, o.label, r.Built.Tree, outageAddress, o.roles...)
	if err != nil {
		return 0, err
	}
	defer func() {
		if endErr := c.end(); endErr != nil {
			err = endErr
		}
	}()
	for _, m := range c.machines {
		if o.install == nil {
			break
		}
		if err := o.install(ctx, m); err != nil {
			return 0, err
		}
	}
	owner, err := c.open(ctx, r.Built.Tree)
	if err != nil {
		return 0, err
	}
	r.step.Update("deploy, " + k.name())
	if err := o.open(ctx, c, owner); err != nil {
		return 0, err
	}
	r.step.Update("the outage, " + k.name())
	return o.strike(ctx, c, o.limit)
}

// application runs the demonstration's page on the nodes of a selector, behind a Service. It takes the image and the selector.
const application = `
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: shop}, spec: {selector: {matchLabels: {app: shop}},
  template: {metadata: {labels: {app: shop}}, spec: {containers: [{name: shop, image: %q, imagePullPolicy: Never}], nodeSelector: {%s}}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {selector: {app: shop}, ports: [{port: 8080}]}}
`

// steadily calls works again and again, until it has succeeded for steady without a failure. It returns when that series began, counted
// from the call. It returns errNever if none has begun within limit.
func steadily(ctx context.Context, steady, limit time.Duration, works func() bool) (time.Duration, error) {
	const pause = 100 * time.Millisecond
	begin := time.Now()
	var since time.Time
	for {
		asked := time.Now()
		switch ok := works(); {
		case !ok && time.Since(begin) > limit:
			return 0, errNever
		case !ok:
			since = time.Time{}
		case since.IsZero():
			since = asked
		case time.Since(since) >= steady:
			return since.Sub(begin), nil
		}
		if err := retry.Pause(ctx, pause); err != nil {
			return 0, err
		}
	}
}

// awaitSteady is steadily before the fault, where an application that does not work is an error and no result.
func (m *machine) awaitSteady(ctx context.Context, what string, works func() bool) error {
	_, err := steadily(ctx, 15*time.Second, startLimit, works)
	if errors.Is(err, errNever) {
		return m.why(fmt.Errorf("wait until %s: not within %s", what, startLimit))
	}
	return err
}
