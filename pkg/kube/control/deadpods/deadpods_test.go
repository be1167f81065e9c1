package deadpods

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

func TestRun(t *testing.T) { synctest.Test(t, testRun) }

func testRun(t *testing.T) {
	disrupted := func(phase corev1.PodPhase, message string) corev1.PodStatus {
		return corev1.PodStatus{Phase: phase, Conditions: []corev1.PodCondition{{Type: corev1.DisruptionTarget, Message: message}}}
	}
	const shutdown, always = "Pod was terminated in response to imminent node shutdown.", corev1.RestartPolicyAlways
	client := fake.NewClientset()
	var want []string
	for _, tt := range []struct {
		name, controller string
		restart          corev1.RestartPolicy
		status           corev1.PodStatus
		stays            bool
	}{
		{"completed", "ReplicaSet", always, disrupted(corev1.PodSucceeded, shutdown), false},
		{"error", "ReplicaSet", always, disrupted(corev1.PodFailed, shutdown), false},
		{"rejected", "ReplicaSet", always, corev1.PodStatus{Phase: corev1.PodFailed, Reason: "NodeShutdown"}, false},
		{"ending", "ReplicaSet", always, disrupted(corev1.PodRunning, shutdown), true},
		{"evicted", "ReplicaSet", always, disrupted(corev1.PodFailed, "The node was low on resource: memory."), true},
		{"forbidden", "ReplicaSet", always, corev1.PodStatus{Phase: corev1.PodFailed, Reason: "SysctlForbidden"}, true},
		{"job-done", "Job", corev1.RestartPolicyNever, corev1.PodStatus{Phase: corev1.PodSucceeded}, true},
		{"job-ended", "Job", corev1.RestartPolicyOnFailure, disrupted(corev1.PodFailed, shutdown), true},
		{"bare", "", always, disrupted(corev1.PodFailed, shutdown), true},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: tt.name, Namespace: "shop"}, Spec: corev1.PodSpec{RestartPolicy: tt.restart}, Status: tt.status}
		if tt.controller != "" {
			pod.OwnerReferences = []metav1.OwnerReference{{Kind: tt.controller, Controller: new(true)}}
		}
		if err := client.Tracker().Add(pod); err != nil {
			t.Fatal(err)
		}
		if tt.stays {
			want = append(want, tt.name)
		}
	}
	refusedUntil := time.Now().Add(time.Minute)
	client.PrependReactor("delete", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
		return time.Now().Before(refusedUntil), nil, errors.New("failed calling webhook")
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	if err := Run(ctx, client, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	left, err := client.CoreV1().Pods("shop").List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, pod := range left.Items {
		got = append(got, pod.Name)
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("the pods %q are left; want %q", got, want)
	}
}
