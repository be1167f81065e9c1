// Package failover acts on the machines that package presence has found gone. It marks their Nodes and pods as not Ready at once, so that
// Services and load balancers drop them. If a machine has failed alone, it soon deletes those of its pods that can run elsewhere.
//
// Kubernetes does the same after 50 s and 350 s, and still does it in all other cases. A kubelet that lives takes the marks back.
package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	nodeutil "k8s.io/component-helpers/node/util"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/cairn-os/cairn/pkg/cluster/nodeevent"
	"github.com/cairn-os/cairn/pkg/cluster/presence"
	"github.com/cairn-os/cairn/pkg/kube/nodefit"
)

const (
	// moveAfter is how long a machine has been silent when its pods move. It leaves them time to start within a minute, and lets most
	// machines come back whose power has only blinked.
	moveAfter = 35 * time.Second
	// again is the pause after a request has failed, and stepLimit bounds the requests for one machine.
	again, stepLimit = time.Second, 20 * time.Second
)

// Controller acts on lost machines.
type Controller struct {
	Losses func() (all []presence.Loss, changed <-chan struct{})
	Log    *slog.Logger
}

// progress is what has been done about a loss.
type progress struct{ marked, moved bool }

// Run works until ctx ends.
func (c Controller) Run(ctx context.Context, client kubernetes.Interface) error {
	var done map[presence.Loss]progress
	for ctx.Err() == nil {
		losses, changed := c.Losses()
		before, wait := done, time.Hour
		done = map[presence.Loss]progress{}
		for _, l := range losses {
			var err error
			if done[l], err = c.step(ctx, client, l, before[l]); err != nil && ctx.Err() == nil {
				c.Log.Warn("failover is not complete yet", "node", l.Node, "error", err)
				wait = min(wait, again)
			} else if l.Kind == presence.Failure && !done[l].moved {
				wait = min(wait, moveAfter-time.Since(l.Since))
			}
		}
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return nil
}

// step does what is due for a loss.
func (c Controller) step(ctx context.Context, client kubernetes.Interface, l presence.Loss, p progress) (progress, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	if l.Kind != presence.Isolation && !p.marked {
		if err := mark(ctx, client, l.Node); err != nil {
			return p, err
		}
		c.Log.Warn("a machine does not answer, and gets no more requests", "node", l.Node)
		p.marked = true
	}
	if l.Kind == presence.Failure && !p.moved && time.Since(l.Since) >= moveAfter {
		if err := c.move(ctx, client, l.Node); err != nil {
			return p, err
		}
		p.moved = true
	}
	return p, nil
}

// mark makes a Node and its pods not Ready. Kubernetes marks the pods only if it has marked the Node itself.
func mark(ctx context.Context, client kubernetes.Interface, name string) error {
	node, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	if nodefit.IsReady(node) {
		_, ready := nodeutil.GetNodeCondition(&node.Status, corev1.NodeReady)
		ready.Status, ready.LastTransitionTime = corev1.ConditionUnknown, metav1.Now()
		ready.Reason, ready.Message = "NodeStatusUnknown", "The machine does not answer."
		if _, err := client.CoreV1().Nodes().UpdateStatus(ctx, node, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("mark the Node: %w", err)
		}
	}
	pods, err := podsOf(ctx, client, name)
	for _, pod := range pods {
		if podutil.IsPodReady(&pod) {
			podutil.UpdatePodCondition(&pod.Status, &corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse})
			if _, e := client.CoreV1().Pods(pod.Namespace).UpdateStatus(ctx, &pod, metav1.UpdateOptions{}); e != nil && !apierrors.IsNotFound(e) {
				err = errors.Join(err, fmt.Errorf("mark the pod %s/%s: %w", pod.Namespace, pod.Name, e))
			}
		}
	}
	return err
}

// move deletes the pods of a node that their controllers will then start elsewhere. They stay Terminating until the machine returns
// and ends them: it may only be cut off.
func (c Controller) move(ctx context.Context, client kubernetes.Interface, name string) error {
	nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(nodes.Items, func(n corev1.Node) bool { return n.Name == name && nodefit.IsReady(&n) }) {
		return nil // its kubelet has taken the mark back
	}
	pods, err := podsOf(ctx, client, name)
	var moved []string
	for _, pod := range pods {
		movable, e := canMove(ctx, client, &pod, nodes.Items)
		if movable {
			if e = evict(ctx, client, &pod); e == nil {
				moved = append(moved, pod.Namespace+"/"+pod.Name)
			}
		}
		if e != nil && !apierrors.IsNotFound(e) {
			err = errors.Join(err, fmt.Errorf("move the pod %s/%s: %w", pod.Namespace, pod.Name, e))
		}
	}
	if len(moved) == 0 {
		return err
	}
	c.Log.Warn("pods of a dead machine start elsewhere", "node", name, "pods", moved)
	return errors.Join(err, nodeevent.Create(ctx, client, nodeevent.Event{
		Node: name, Warning: true, Reason: "PodsMoved", At: time.Now(),
		Message: "The machine does not answer. These pods are replaced on other machines: " + strings.Join(moved, ", "),
	}))
}

// evict deletes a pod. Its condition lets a Job tell that from a failure of its own.
func evict(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod) error {
	pods := client.CoreV1().Pods(pod.Namespace)
	podutil.UpdatePodCondition(&pod.Status, &corev1.PodCondition{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: "DeletionByFailover", Message: "Its machine does not answer.",
	})
	if _, err := pods.UpdateStatus(ctx, pod, metav1.UpdateOptions{}); err != nil {
		return err
	}
	return pods.Delete(ctx, pod.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}})
}

func podsOf(ctx context.Context, client kubernetes.Interface, node string) ([]corev1.Pod, error) {
	list, err := client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}
