package node

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"github.com/cairn-os/cairn/pkg/kube/node/declared"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate/objects"
)

const (
	// The pause before a write starts with declareSoon. It doubles, up to declareLate, while writes fail or somebody changes the
	// annotation again.
	declareSoon = 100 * time.Millisecond
	declareLate = time.Minute
	// declareLimit bounds one request.
	declareLimit = 10 * time.Second
	// formatInterval is how often a node on trial looks whether its migration is finished.
	formatInterval = 5 * time.Second
)

// declare writes the labels and taints of the configuration into an annotation of the own Node. The control plane applies them.
func (n *node) declare(ctx context.Context) error {
	text, err := declared.Declaration{Labels: n.Labels, Taints: n.Taints, Addresses: n.statusAddresses(), Inherited: string(n.Inherited)}.Text()
	if err != nil {
		return err
	}
	d := declarer{client: n.client, name: n.Name, key: declared.Annotation, text: text, log: n.log}
	return d.run(ctx)
}

// declareFormat tells the cluster once the machine's data have this release's format. The release is confirmed by then.
func (n *node) declareFormat(ctx context.Context) error {
	if retry.Poll(ctx, formatInterval, func(context.Context) bool {
		format, err := migrate.Machine{Root: "/"}.Format()
		return err == nil && format == migrate.Current
	}) != nil {
		return nil // asked to stop
	}
	d := declarer{client: n.client, name: n.Name, key: objects.Annotation, text: migrate.Current.String(), log: n.log}
	return d.run(ctx)
}

// statusAddresses returns the addresses of a Node that has external ones, and none for other Nodes.
func (n *node) statusAddresses() (all []corev1.NodeAddress) {
	if len(n.ExternalIPs) == 0 {
		return nil
	}
	for _, a := range n.addresses {
		all = append(all, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: a.String()})
	}
	for _, a := range n.ExternalIPs {
		all = append(all, corev1.NodeAddress{Type: corev1.NodeExternalIP, Address: a})
	}
	return append(all, corev1.NodeAddress{Type: corev1.NodeHostName, Address: n.Name})
}

// declarer keeps one annotation of one Node. It needs only a kubelet's rights.
type declarer struct {
	client    kubernetes.Interface
	name      string // of the Node
	key, text string
	log       *slog.Logger
}

// run writes the annotation when the Node appears and whenever the annotation differs, until ctx ends.
func (d declarer) run(ctx context.Context) error {
	// The Node authorizer lets a kubelet watch only its own Node.
	only := fields.OneTermEqualSelector(metav1.ObjectNameField, d.name).String()
	factory := informers.NewSharedInformerFactoryWithOptions(d.client, 0,
		informers.WithTweakListOptions(func(o *metav1.ListOptions) { o.FieldSelector = only }), informers.WithTransform(annotationsOf))
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](declareSoon, declareLate))
	seen := func(o any) {
		switch node, ok := o.(*corev1.Node); {
		case !ok || node.Name != d.name:
		case node.Annotations[d.key] == d.text:
			queue.Forget(d.name)
		default:
			queue.AddRateLimited(d.name)
		}
	}
	informer := factory.Core().V1().Nodes().Informer()
	if _, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: seen, UpdateFunc: func(_, o any) { seen(o) }}); err != nil {
		return fmt.Errorf("watch the own node: %w", err)
	}
	factory.Start(ctx.Done())
	defer factory.Shutdown()
	defer context.AfterFunc(ctx, queue.ShutDown)()
	for {
		name, stopped := queue.Get()
		if stopped {
			return nil
		}
		err := d.write(ctx, informer.GetStore())
		if err != nil && ctx.Err() == nil {
			d.log.Warn("annotation not written", "annotation", d.key, "node", name, "error", err)
			queue.AddRateLimited(name)
		}
		queue.Done(name)
	}
}

// write writes the annotation if the cached Node still needs it.
func (d declarer) write(ctx context.Context, known cache.Store) error {
	o, _, err := known.GetByKey(d.name)
	if node, ok := o.(*corev1.Node); err != nil || !ok || node.Annotations[d.key] == d.text {
		return err
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{d.key: d.text}}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, declareLimit)
	defer cancel()
	_, err = d.client.CoreV1().Nodes().Patch(ctx, d.name, types.MergePatchType, patch, metav1.PatchOptions{})
	if apierrors.IsNotFound(err) {
		return nil // It is written when the Node appears.
	}
	if err == nil {
		d.log.Info("annotation written", "annotation", d.key, "text", d.text)
	}
	return err
}

// annotationsOf drops what the cache does not need, above all the names of images.
func annotationsOf(o any) (any, error) {
	node, ok := o.(*corev1.Node)
	if !ok {
		return o, nil
	}
	return &corev1.Node{ObjectMeta: metav1.ObjectMeta{
		Name: node.Name, UID: node.UID, ResourceVersion: node.ResourceVersion, Annotations: node.Annotations,
	}}, nil
}
