package rollout

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
)

const (
	// component is the name of this controller in Events and field managers.
	component = "cairn-rollout"

	// gather is how long changes are gathered before the next decision.
	gather = 500 * time.Millisecond
	// look is how often the controller looks at a roll-out that is under way, even if nothing changed. It looks each lookStore
	// while a server waits for the store, which has no watch.
	look      = 5 * time.Minute
	lookStore = 15 * time.Second
	// retrySoon is the pause after a request failed. It doubles with each failure, up to retryLate.
	retrySoon = time.Second
	retryLate = time.Minute
	// requestLimit bounds one request to the cluster, or to the store.
	requestLimit = 15 * time.Second
)

// Options of a Controller.
type Options struct {
	Client  kubernetes.Interface // with an administrator's rights
	Dynamic dynamic.Interface    // the same
	// Store returns the state of the store's members. It is nil with an external datastore.
	Store func(context.Context) (storeapi.Status, error)
	// Channel returns the newest version that a channel names. source is the release directory, "" for the configured one.
	Channel func(ctx context.Context, source, channel string) (version string, err error)
	Log     *slog.Logger
	Now     func() time.Time // nil is time.Now
}

// Controller upgrades the cluster as its Upgrades say. Run may be called again after it returned, but not twice at a time.
type Controller struct {
	o        Options
	channels *channels
	news     chan struct{} // has a value when something changed
}

// New returns a controller. It does nothing before Run.
func New(o Options) *Controller {
	if o.Now == nil {
		o.Now = time.Now
	}
	c := &Controller{o: o, news: make(chan struct{}, 1)}
	c.channels = &channels{read: o.Channel, news: c.changed, now: o.Now, all: map[line]*reading{}}
	return c
}

func (c *Controller) changed() {
	select {
	case c.news <- struct{}{}:
	default:
	}
}

// Run works until ctx ends, and then returns nil. It returns an error if it cannot define or watch the resources.
func (c *Controller) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer c.channels.wg.Wait()
	defer cancel()
	if err := define(ctx, c.o.Dynamic); err != nil {
		return ignoreEnd(ctx, err)
	}
	upgrades, err := c.watchUpgrades(ctx)
	if err != nil {
		return ignoreEnd(ctx, err)
	}
	defer upgrades.stop()
	// Nodes are watched only while there is an Upgrade: most clusters have none most of the time.
	nodes := watch{stop: func() {}}
	defer func() { nodes.stop() }()
	retry := retrySoon
	for ctx.Err() == nil {
		busy := upgrades.any()
		if busy && !nodes.on {
			if nodes, err = c.watchNodes(ctx); err != nil {
				return ignoreEnd(ctx, err)
			}
		}
		wait, err := c.pass(ctx)
		switch {
		case err == nil:
			retry = retrySoon
		case ctx.Err() == nil:
			if !apierrors.IsConflict(err) {
				c.o.Log.Error("roll-out", "error", err)
			}
			wait, retry = retry, min(2*retry, retryLate)
		}
		if !busy && nodes.on && err == nil {
			nodes.stop()
			nodes = watch{stop: func() {}}
		}
		c.await(ctx, wait)
	}
	return nil
}

func ignoreEnd(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// await returns when something changed, or after wait unless that is 0.
func (c *Controller) await(ctx context.Context, wait time.Duration) {
	pause := time.NewTimer(gather)
	defer pause.Stop()
	select {
	case <-ctx.Done():
		return
	case <-pause.C:
	}
	var late <-chan time.Time
	if wait > 0 {
		t := time.NewTimer(wait)
		defer t.Stop()
		late = t.C
	}
	select {
	case <-ctx.Done():
	case <-c.news:
	case <-late:
	}
}

// pass looks at the cluster, decides, and writes what is new. Orders come first, since a status can be computed again. It returns the
// time until the next pass if nothing changes, 0 for no limit.
func (c *Controller) pass(ctx context.Context) (time.Duration, error) {
	w, err := c.see(ctx)
	if err != nil {
		return 0, err
	}
	orders := map[string]*nodeupgrade.Wanted{}
	for _, n := range w.nodes {
		orders[n.name] = n.wanted
	}
	before := make([]Status, len(w.rollouts))
	for i, r := range w.rollouts {
		before[i] = r.Status
		before[i].Conditions = slices.Clone(r.Status.Conditions)
	}
	decide(w)
	var problems []error
	for _, n := range w.nodes {
		if n.wanted == orders[n.name] {
			continue
		}
		if err := c.order(ctx, n); err != nil {
			problems = append(problems, err)
		}
	}
	if len(problems) > 0 {
		return 0, errors.Join(problems...) // the statuses would name orders that nobody has
	}
	for i, r := range w.rollouts {
		if !equality.Semantic.DeepEqual(before[i], r.Status) {
			problems = append(problems, c.write(ctx, r, before[i]))
		}
	}
	return c.next(w), errors.Join(problems...)
}

// next returns after what time something may have changed that no watch reports.
func (c *Controller) next(w *world) time.Duration {
	wait := time.Duration(0)
	sooner := func(d time.Duration) {
		if wait == 0 || d < wait {
			wait = max(d, time.Second)
		}
	}
	for _, r := range w.rollouts {
		if r.Spec.Channel != "" {
			sooner(readAgain)
		}
		if r.Status.Phase != Done && r.Status.Phase != Refused {
			sooner(look)
		}
		if r.nextWindow.After(w.now) {
			sooner(r.nextWindow.Sub(w.now))
		}
	}
	if w.storeBlocks {
		sooner(lookStore)
	}
	return wait
}

// see gathers what decide needs. It asks the API server, not a cache: a cache may lack the order of a moment ago, and a second
// server would restart beside the first.
func (c *Controller) see(ctx context.Context) (*world, error) {
	limited, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	list, err := c.o.Dynamic.Resource(Resource).List(limited, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list upgrades: %w", err)
	}
	w := &world{now: c.o.Now()}
	for i := range list.Items {
		u, err := decode(&list.Items[i])
		if err != nil {
			c.o.Log.Error("upgrade ignored", "error", err)
			continue
		}
		if u.DeletionTimestamp.IsZero() {
			w.rollouts = append(w.rollouts, c.target(ctx, u))
		}
	}
	slices.SortFunc(w.rollouts, func(a, b *rollout) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
	nodes, err := c.o.Client.CoreV1().Nodes().List(limited, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list nodes: %w", err)
	}
	w.nodes = viewNodes(nodes.Items)
	if c.o.Store != nil && len(w.rollouts) > 0 {
		st, err := c.o.Store(limited)
		if w.store = &st; err != nil {
			w.problem = err.Error()
		}
	}
	return w, nil
}

// target finds out which version an Upgrade wants. The status keeps what the channel named last.
func (c *Controller) target(ctx context.Context, u *Upgrade) *rollout {
	r := &rollout{Upgrade: u, target: u.Spec.Version}
	if u.Spec.Channel == "" {
		return r
	}
	l := line{u.Spec.Source, u.Spec.Channel}
	if u.Status.Channel == u.Spec.Channel {
		c.channels.recall(l, u.Status.Version)
	}
	now := c.channels.newest(ctx, l)
	r.target, r.unread = now.version, now.problem
	return r
}

// order writes a node's order, or removes it.
func (c *Controller) order(ctx context.Context, n *node) error {
	var text any // null removes it
	if n.wanted != nil {
		t, err := n.wanted.Encode()
		if err != nil {
			return err
		}
		text = t
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]any{nodeupgrade.WantedAnnotation: text}}})
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	if _, err := c.o.Client.CoreV1().Nodes().Patch(limited, n.name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: component}); err != nil {
		if apierrors.IsNotFound(err) {
			return nil
		}
		return fmt.Errorf("order to node %s: %w", n.name, err)
	}
	if n.wanted == nil {
		c.o.Log.Info("order taken back", "node", n.name)
		return nil
	}
	c.o.Log.Info("order", "node", n.name, "upgrade", n.wanted.Upgrade, "step", string(n.wanted.Step), "version", n.wanted.Version, "id", n.wanted.ID)
	if n.wanted.Step == nodeupgrade.Restart {
		c.tellNode(ctx, n.name, false, "UpgradeRestart", fmt.Sprintf("Upgrade %s: restart into version %s", n.wanted.Upgrade, n.wanted.Version))
	}
	return nil
}

// write writes a roll-out's status, and reports what is new in it.
func (c *Controller) write(ctx context.Context, r *rollout, before Status) error {
	object, err := encode(r.Upgrade)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	if _, err := c.o.Dynamic.Resource(Resource).UpdateStatus(limited, object, metav1.UpdateOptions{FieldManager: component}); err != nil {
		if apierrors.IsNotFound(err) {
			return nil
		}
		return fmt.Errorf("status of upgrade %s: %w", r.Name, err)
	}
	if before.Phase != r.Status.Phase || before.Version != r.Status.Version {
		c.o.Log.Info("roll-out", "upgrade", r.Name, "phase", string(r.Status.Phase), "version", r.Status.Version, "summary", r.Status.Summary)
		c.tellUpgrade(ctx, r)
	}
	for _, n := range r.Status.Nodes {
		i := slices.IndexFunc(before.Nodes, func(b NodeStatus) bool { return b.Name == n.Name })
		if i < 0 || before.Nodes[i].Phase == n.Phase {
			continue
		}
		if n.Phase == NodeFailed {
			c.tellNode(ctx, n.Name, true, "UpgradeFailed", fmt.Sprintf("Upgrade %s: version %s is not kept: %s", r.Name, r.target, n.Message))
		}
	}
	return nil
}
