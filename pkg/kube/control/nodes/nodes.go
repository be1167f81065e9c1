// Package nodes has three tasks. It applies the labels and taints that machines declare for their Nodes. It removes a machine from
// the cluster when its Node is deleted. And it moves volumes and pods to the new Node of a machine that was renamed; see rename.go.
//
// One controller works for the whole cluster, on the server that leads. It keeps its state in the cluster. So it may stop at any
// moment, and the controller of another server continues.
//
// # A server is removed
//
// The Node of a server has a finalizer. A deleted one stays until the controller has done these steps:
//
//  1. If the server's member leads the store, make another one the leader.
//  2. Remove the member from the store, but wait while the store would lose its quorum by that.
//  3. Delete the Secret with the machine's identity. Its certificates are not renewed any more, and it needs a new token.
//  4. Remove the finalizer. The Node disappears.
//
// The controller skips steps that are already done. The server that is removed loses its store in step 2, and cannot do the
// others. So its controller ends with ErrHandOver, and that of another server continues. It does not matter whether the machine runs.
//
// An agent needs only steps 3 and 4. It has the finalizer too, or a power cut right after the deletion would leave it a member. A kubelet
// can remove that, so the controller also deletes the Secret of an agent whose Node has gone.
package nodes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/kube/node/declared"
)

const (
	// Finalizer is on the Nodes of servers and agents.
	Finalizer = "cairn-os.io/member"

	// component is the name of this controller in Events.
	component = "cairn-nodes"

	// retrySoon is the pause after something failed or had to wait. It doubles each time, up to retryLate.
	retrySoon = 200 * time.Millisecond
	retryLate = 15 * time.Second
	// requestLimit bounds one request to the cluster, and storeLimit one to the store. A change of voters waits until they have
	// caught up.
	requestLimit = 15 * time.Second
	storeLimit   = 150 * time.Second
	// sayAgain is how often the same message is reported. Events last an hour.
	sayAgain = 30 * time.Minute
)

// ErrHandOver ends the controller on the server whose Node is being deleted. The caller must hand over the lead, so that the
// controller of another server can remove this one.
var ErrHandOver = errors.New("this server's Node is being deleted: another server must lead the controllers to remove it")

// Errors of work that is not done yet. The reason has been reported.
var (
	errLater = errors.New("later") // something else must happen first
	errAgain = errors.New("again") // a step was taken, another one is next
)

// Options of a Controller.
type Options struct {
	Client   kubernetes.Interface // with an administrator's rights
	Node     string               // name of the own machine's Node
	Store    StoreMembers         // nil with an external datastore, which has no members here
	Withdraw join.Withdraw        // may be nil
	Log      *slog.Logger
	Now      func() time.Time // nil is time.Now
	// Predecessors are the identities of the servers that this one has replaced by its promotion from an agent.
	Predecessors []string
}

// Controller does the tasks of this package. Run may be called again after it returned, but not twice at a time.
type Controller struct {
	o       Options
	nodes   corelisters.NodeLister
	secrets corelisters.SecretNamespaceLister
	said    map[string]said // by Node; only the worker uses it
	// listening says since when the controller has watched the former names of a Node; only the worker uses it.
	listening map[string]time.Time
}

// said is the last Event on a Node.
type said struct {
	text string
	at   time.Time
}

// key is a piece of work: a Node that changed, or one that was deleted.
type key struct {
	name string
	gone string // resource version of the deletion
}

// New returns a controller. It does nothing before Run.
func New(o Options) *Controller {
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Controller{o: o}
}

// Run works until ctx ends, and then returns nil. It returns ErrHandOver, or an error if it cannot watch the cluster.
func (c *Controller) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.said, c.listening = map[string]said{}, map[string]time.Time{}
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[key](retrySoon, retryLate))
	defer queue.ShutDown()
	stop, err := c.watch(ctx, queue)
	if err != nil {
		return err
	}
	defer stop()
	defer context.AfterFunc(ctx, queue.ShutDown)()
	swept := make(chan struct{})
	go func() { defer close(swept); c.sweepAlways(ctx) }()
	defer func() { cancel(); <-swept }()
	return c.work(ctx, queue)
}

// work does the queued work, one piece at a time, until ctx ends.
func (c *Controller) work(ctx context.Context, queue workqueue.TypedRateLimitingInterface[key]) error {
	for {
		k, stopped := queue.Get()
		if stopped {
			return nil
		}
		err := c.reconcile(ctx, k)
		queue.Done(k)
		switch {
		case err == nil:
			queue.Forget(k)
			continue
		case errors.Is(err, ErrHandOver):
			return err
		case errors.Is(err, errAgain):
			queue.Forget(k)
			queue.AddAfter(k, retrySoon)
			continue
		case ctx.Err() != nil || errors.Is(err, errLater):
		case apierrors.IsConflict(err): // a starting kubelet and the controllers write often
			c.o.Log.Debug("node changed meanwhile", "node", k.name)
		default:
			c.o.Log.Error("node not kept", "node", k.name, "error", err)
		}
		queue.AddRateLimited(k)
	}
}

// watch fills the queue. It returns once the caches are complete. stop waits for the goroutines that it started.
func (c *Controller) watch(ctx context.Context, queue workqueue.TypedRateLimitingInterface[key]) (stop func(), err error) {
	all := informers.NewSharedInformerFactoryWithOptions(c.o.Client, 0, informers.WithTransform(slim))
	identities := informers.NewSharedInformerFactoryWithOptions(c.o.Client, 0, informers.WithNamespace(metav1.NamespaceSystem),
		informers.WithTweakListOptions(func(o *metav1.ListOptions) { o.FieldSelector = "type=" + string(identityType) }))
	stop = func() { all.Shutdown(); identities.Shutdown() }
	nodes, secrets := all.Core().V1().Nodes(), identities.Core().V1().Secrets()
	c.nodes, c.secrets = nodes.Lister(), secrets.Lister().Secrets(metav1.NamespaceSystem)
	if _, err := nodes.Informer().AddEventHandler(nodeHandler(queue)); err != nil {
		return nil, fmt.Errorf("watch nodes: %w", err)
	}
	changed := func(o any) {
		if s, ok := o.(*corev1.Secret); ok {
			queue.Add(key{name: nodeOf(s)})
		}
	}
	// Nothing changes when a Secret is deleted: its Node stays as it is until a machine joins with the name again.
	if _, err := secrets.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: changed, UpdateFunc: func(_, o any) { changed(o) },
	}); err != nil {
		return nil, fmt.Errorf("watch identities: %w", err)
	}
	for _, f := range []informers.SharedInformerFactory{identities, all} {
		f.Start(ctx.Done())
		f.WaitForCacheSync(ctx.Done())
	}
	return stop, nil
}

func nodeHandler(queue workqueue.TypedRateLimitingInterface[key]) cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) {
			if n, ok := o.(*corev1.Node); ok {
				queue.Add(key{name: n.Name})
			}
		},
		UpdateFunc: func(before, after any) {
			b, _ := before.(*corev1.Node)
			if a, ok := after.(*corev1.Node); ok && (b == nil || differs(b, a)) {
				queue.Add(key{name: a.Name})
			}
		},
		DeleteFunc: func(o any) {
			if missed, ok := o.(cache.DeletedFinalStateUnknown); ok {
				o = missed.Obj
			}
			if n, ok := o.(*corev1.Node); ok {
				queue.Add(key{name: n.Name, gone: n.ResourceVersion})
			}
		},
	}
}

// differs reports whether something changed that matters here. Kubelets write other things every few minutes.
func differs(a, b *corev1.Node) bool {
	notes := func(n *corev1.Node) [3]string {
		return [3]string{n.Annotations[declared.Annotation], n.Annotations[ownedLabels], n.Annotations[ownedTaints]}
	}
	sameLife := a.UID == b.UID && a.DeletionTimestamp.IsZero() == b.DeletionTimestamp.IsZero() && slices.Equal(a.Finalizers, b.Finalizers)
	sameMarks := notes(a) == notes(b) && maps.Equal(a.Labels, b.Labels) && sameTaints(a.Spec.Taints, b.Spec.Taints)
	return !sameLife || !sameMarks || !slices.Equal(a.Status.Addresses, b.Status.Addresses)
}

// slim drops what the cache does not need, above all the names of images.
func slim(o any) (any, error) {
	n, ok := o.(*corev1.Node)
	if !ok {
		return o, nil
	}
	s := &corev1.Node{ObjectMeta: n.ObjectMeta, Spec: corev1.NodeSpec{Taints: n.Spec.Taints}}
	s.ManagedFields, s.Status.Addresses = nil, n.Status.Addresses
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			s.Status.Conditions = []corev1.NodeCondition{{Type: c.Type, Status: c.Status}}
		}
	}
	return s, nil
}

// tell makes an Event on the Node, unless the last one said the same. It writes at once: client-go's recorders write later, and the
// controller may end right after this.
func (c *Controller) tell(ctx context.Context, node *corev1.Node, kind, reason, text string) {
	now := c.o.Now()
	if last := c.said[node.Name]; last.text == text && now.Sub(last.at) < sayAgain && !now.Before(last.at) {
		return
	}
	c.o.Log.Info("node: "+reason, "node", node.Name, "message", text)
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	at := metav1.NewTime(now)
	_, err := c.o.Client.CoreV1().Events(metav1.NamespaceDefault).Create(ctx, &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: fmt.Sprintf("%s.%x", node.Name, now.UnixNano()), Namespace: metav1.NamespaceDefault},
		InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID},
		Type:           kind, Reason: reason, Message: text, Count: 1, FirstTimestamp: at, LastTimestamp: at,
		Source: corev1.EventSource{Component: component}, ReportingController: component,
	}, metav1.CreateOptions{})
	if err != nil {
		c.o.Log.Warn("event not written", "node", node.Name, "error", err)
		return
	}
	c.said[node.Name] = said{text, now}
}
