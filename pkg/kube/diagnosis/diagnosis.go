// Package diagnosis finds the workloads that do not serve, and says why and what to do. It asks the API server when somebody asks for the
// status, and keeps nothing.
//
// Messages of the kubelet, of the runtime and of admission plugins may quote the values of Secrets. Only their problem.Cause enters a text.
package diagnosis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/addons/storage"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/problem"
)

// cached lets the API server answer from its memory.
var cached = metav1.ListOptions{ResourceVersion: "0"}

// view is what a machine knows of its cluster at one moment.
type view struct {
	now      time.Time
	own      string // the name of this machine's node
	nodes    map[string]*corev1.Node
	pods     []corev1.Pod
	warnings map[types.UID]corev1.Event // the newest Warning of each object
	claims   unboundClaims
	volumes  []volumes.Volume // that can be recovered
	running  map[string]bool  // see runningPods
	// controllers are the workloads of the kinds that Kubernetes has, by their UID. A Deployment is also under those of its ReplicaSets.
	controllers map[types.UID]*workload
}

// Cluster returns the problems of all nodes and workloads. own is the name of this machine's node.
func Cluster(ctx context.Context, client kubernetes.Interface, own string) problem.List {
	core := client.CoreV1()
	pods, podsErr := core.Pods("").List(ctx, cached)
	running := runningPods(ctx)
	nodes, nodesErr := core.Nodes().List(ctx, cached)
	events, eventsErr := core.Events("").List(ctx, metav1.ListOptions{FieldSelector: "type=Warning"})
	claims, claimsErr := core.PersistentVolumeClaims("").List(ctx, cached)
	bound, volumesErr := core.PersistentVolumes().List(ctx, cached)
	controllers, controllersErr := listControllers(ctx, client)
	if err := cmp.Or(podsErr, nodesErr, eventsErr, claimsErr, volumesErr, controllersErr); err != nil {
		return Failed("pods", err)
	}
	v := view{now: time.Now(), own: own, nodes: byName(nodes.Items), pods: pods.Items, warnings: latest(events.Items), running: running, controllers: controllers}
	v.claims, v.volumes = findUnbound(claims.Items, v.warnings), storage.Recoverable(bound.Items, claims.Items)
	var found problem.List
	for _, n := range nodes.Items {
		found = append(found, v.ofNode(&n)...)
	}
	refused, err := refusedWorkloads(ctx, client, v.warnings)
	return slices.Concat(found, cutOff(ctx, nodes.Items, own), refused, v.ofStaticPods(layout.StaticPodDir), v.ofWorkloads(),
		Failed("workloads", err), unavailableAPIs(ctx, client, v.now))
}

// Node returns the problems of one node and of its pods. It needs only the rights of that node.
func Node(ctx context.Context, client kubernetes.Interface, name string) problem.List {
	ownPods := cached
	ownPods.FieldSelector = "spec.nodeName=" + name
	pods, err := client.CoreV1().Pods("").List(ctx, ownPods)
	running := runningPods(ctx)
	nodes, nodesErr := client.CoreV1().Nodes().List(ctx, cached)
	if err := cmp.Or(err, nodesErr); err != nil {
		return Failed("pods", err)
	}
	v := view{now: time.Now(), own: name, nodes: byName(nodes.Items), pods: pods.Items, running: running}
	var found problem.List
	if n := v.nodes[name]; n != nil {
		found = v.ofNode(n)
	}
	return slices.Concat(found, cutOff(ctx, nodes.Items, name), v.ofStaticPods(layout.StaticPodDir), v.ofOwnPods())
}

// Failed returns the problem of a source that could not list its objects. It is empty if err is nil.
func Failed(objects string, err error) problem.List {
	if err == nil {
		return nil
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New("the API server does not answer in time")
	}
	return problem.List{problem.StatusIncomplete.New("", "the state of the workloads is unknown: list %s: %v", objects, err)}
}

// latest returns the newest Event of each object.
func latest(events []corev1.Event) map[types.UID]corev1.Event {
	slices.SortStableFunc(events, func(a, b corev1.Event) int { return a.LastTimestamp.Compare(b.LastTimestamp.Time) })
	byObject := map[types.UID]corev1.Event{}
	for _, e := range events {
		byObject[e.InvolvedObject.UID] = e
	}
	return byObject
}

// Describe returns the command that shows an object with its Events, as a sentence.
func Describe(kind, namespace, name string) string {
	return fmt.Sprintf("See `kubectl -n %s describe %s %s`.", namespace, kind, name)
}
