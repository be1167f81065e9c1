package diagnosis

import (
	"context"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/cairn-os/cairn/pkg/kube/podsecurity"
	"github.com/cairn-os/cairn/pkg/problem"
)

// refusedWorkloads returns the workloads whose pods the API server refuses. Only an Event says so, and that stays for an hour after the
// remedy. So the workload must still lack pods.
func refusedWorkloads(ctx context.Context, client kubernetes.Interface, warnings map[types.UID]corev1.Event) (problem.List, error) {
	var all problem.List
	for _, e := range warnings {
		if e.Reason != "FailedCreate" {
			continue
		}
		o := e.InvolvedObject
		lacks, err := lacksPods(ctx, client, o)
		if err != nil && !apierrors.IsNotFound(err) {
			return all, err
		}
		if lacks {
			all = append(all, refusal(e))
		}
	}
	slices.SortFunc(all, func(a, b problem.Problem) int { return strings.Compare(a.Object, b.Object) })
	return all, nil
}

// refusal explains an Event by which a controller says that it could not create a pod.
func refusal(e corev1.Event) problem.Problem {
	o := e.InvolvedObject
	remedy := Describe(strings.ToLower(o.Kind), o.Namespace, o.Name)
	if podsecurity.Mentioned(e.Message) {
		remedy = podsecurity.Advice(o.Namespace)
	}
	return problem.PodRefused.New(o.Kind+" "+o.Namespace+"/"+o.Name, "%s", problem.WithCause("its pods are refused", e.Message)).
		WithRemedy("%s", remedy).From(e.FirstTimestamp.Time)
}

// lacksPods reports whether a workload exists, and has fewer pods than it should.
func lacksPods(ctx context.Context, client kubernetes.Interface, o corev1.ObjectReference) (bool, error) {
	get := metav1.GetOptions{}
	switch o.Kind {
	case "ReplicaSet":
		s, err := client.AppsV1().ReplicaSets(o.Namespace).Get(ctx, o.Name, get)
		return err == nil && s.UID == o.UID && s.Status.Replicas < ptr.Deref(s.Spec.Replicas, 1), err
	case "ReplicationController":
		c, err := client.CoreV1().ReplicationControllers(o.Namespace).Get(ctx, o.Name, get)
		return err == nil && c.UID == o.UID && c.Status.Replicas < ptr.Deref(c.Spec.Replicas, 1), err
	case "StatefulSet":
		s, err := client.AppsV1().StatefulSets(o.Namespace).Get(ctx, o.Name, get)
		return err == nil && s.UID == o.UID && s.Status.Replicas < ptr.Deref(s.Spec.Replicas, 1), err
	case "DaemonSet":
		s, err := client.AppsV1().DaemonSets(o.Namespace).Get(ctx, o.Name, get)
		return err == nil && s.UID == o.UID && s.Status.CurrentNumberScheduled < s.Status.DesiredNumberScheduled, err
	case "Job":
		j, err := client.BatchV1().Jobs(o.Namespace).Get(ctx, o.Name, get)
		return err == nil && j.UID == o.UID && waitsForPods(j), err
	}
	return false, nil
}

func waitsForPods(j *batchv1.Job) bool {
	// Each condition of a Job says that it has ended, is about to, or is suspended.
	over := slices.ContainsFunc(j.Status.Conditions, func(c batchv1.JobCondition) bool { return c.Status == corev1.ConditionTrue })
	return !over && j.Status.Active == 0
}
