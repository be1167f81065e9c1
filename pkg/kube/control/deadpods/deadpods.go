// Package deadpods deletes the pods that a machine's shutdown has ended, and that their controllers replace. Kubernetes keeps them as
// Completed or Error, so each reboot would add one for each pod of a Deployment.
//
// It keeps every pod whose end tells something: those of Jobs, those without a controller, and those that were evicted or rejected for
// another reason.
package deadpods

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
)

// What the kubelet's package nodeshutdown writes into the status of pods.
const (
	// RejectedReason is the reason of a pod that arrived during the shutdown.
	RejectedReason = "NodeShutdown"
	// EndedMessage is a part of the message of the condition DisruptionTarget. Nothing else tells a shutdown from an eviction.
	EndedMessage = "node shutdown"
)

const (
	// The pause after a deletion has failed doubles from the first to the last.
	firstPause, lastPause = time.Second, 5 * time.Minute
	requestLimit          = 30 * time.Second
)

// dead reports whether a shutdown has ended a pod that is to run always, and that its controller therefore replaces.
func dead(pod *corev1.Pod) bool {
	ended := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
	replaced := metav1.GetControllerOf(pod) != nil && pod.Spec.RestartPolicy == corev1.RestartPolicyAlways
	byShutdown := pod.Status.Reason == RejectedReason || slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && strings.Contains(c.Message, EndedMessage)
	})
	return ended && replaced && byShutdown && pod.DeletionTimestamp == nil
}

// key names one pod. A StatefulSet gives the same name to the next one.
type key struct {
	cache.ObjectName
	uid types.UID
}

// Run deletes dead pods until ctx ends.
func Run(ctx context.Context, client kubernetes.Interface, log *slog.Logger) error {
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[key](firstPause, lastPause))
	defer queue.ShutDown()
	pods := coreinformers.NewFilteredPodInformer(client, metav1.NamespaceAll, 0, nil, func(o *metav1.ListOptions) {
		o.FieldSelector = "spec.restartPolicy=Always,status.phase!=Pending,status.phase!=Running"
	})
	seen := func(o any) {
		if pod, ok := o.(*corev1.Pod); ok && dead(pod) {
			queue.Add(key{cache.MetaObjectToName(pod), pod.UID})
		}
	}
	if _, err := pods.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: seen, UpdateFunc: func(_, o any) { seen(o) }}); err != nil {
		return fmt.Errorf("watch pods: %w", err)
	}
	go func() {
		pods.RunWithContext(ctx)
		queue.ShutDown()
	}()
	for {
		k, stopped := queue.Get()
		if stopped {
			return nil
		}
		if err := remove(ctx, client, k); err != nil && ctx.Err() == nil {
			log.Warn("a pod that a shutdown has ended is not deleted yet", "pod", k.String(), "error", err)
			queue.AddRateLimited(k)
		} else {
			queue.Forget(k)
		}
		queue.Done(k)
	}
}

// remove deletes the pod, unless it is gone.
func remove(ctx context.Context, client kubernetes.Interface, k key) error {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	err := client.CoreV1().Pods(k.Namespace).Delete(ctx, k.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &k.uid}})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	return err
}
