package diagnosis

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

var now = time.Date(2026, 12, 26, 12, 0, 0, 0, time.UTC)

// pending returns a pod that got its node some time ago.
func pending(age time.Duration) *corev1.Pod {
	since := metav1.NewTime(now.Add(-age))
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"},
		Spec:       corev1.PodSpec{NodeName: "till", Containers: []corev1.Container{{Name: "app"}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodPending,
			Conditions: []corev1.PodCondition{
				{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: since},
				{Type: corev1.PodReadyToStartContainers, Status: corev1.ConditionFalse, LastTransitionTime: since},
				{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: since},
			},
			ContainerStatuses: []corev1.ContainerStatus{{Name: "app", Image: "shop/web:1"}},
		},
	}
}

func waits(reason, message string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Status.ContainerStatuses[0].State.Waiting = &corev1.ContainerStateWaiting{Reason: reason, Message: message}
	}
}

func ended(reason string, restarts int32) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		c := &p.Status.ContainerStatuses[0]
		c.RestartCount, c.State.Terminated = restarts, &corev1.ContainerStateTerminated{Reason: reason, ExitCode: 2}
	}
}

// runsAgain is a container that has run for the time since, after a run of the length before.
func runsAgain(reason string, restarts int32, before, since time.Duration) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		runs(p)
		end := now.Add(-time.Hour)
		c := &p.Status.ContainerStatuses[0]
		c.RestartCount, c.State.Running = restarts, &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(now.Add(-since))}
		c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{
			Reason: reason, ExitCode: 2, StartedAt: metav1.NewTime(end.Add(-before)), FinishedAt: metav1.NewTime(end),
		}
	}
}

func runs(p *corev1.Pod) {
	p.Status.Phase, p.Status.Conditions[1].Status = corev1.PodRunning, corev1.ConditionTrue
}

func TestPod(t *testing.T) {
	unschedulable := func(p *corev1.Pod) {
		c := &p.Status.Conditions[0]
		c.Status, c.Reason, c.Message = corev1.ConditionFalse, corev1.PodReasonUnschedulable, "1 Insufficient memory. preemption: none"
	}
	for _, tt := range []struct {
		name    string
		age     time.Duration
		change  func(*corev1.Pod)
		warning string
		want    string // a part of the finding; "": none
	}{
		{"new", time.Second, waits("ContainerCreating", ""), "configmap not found", ""},
		{"pulls", 2 * time.Minute, waits("ContainerCreating", ""), "", ""},
		{"pulls for ever", 7 * time.Minute, waits("ContainerCreating", ""), "", "has not started in 7m. See `kubectl -n shop describe pod web`."},
		{"no volume", time.Minute, waits("ContainerCreating", ""), `configmap "menu" not found`, `no network: configmap "menu" not found`},
		{"no image", 0, waits("ImagePullBackOff", "Back-off: failed: no such host"), "",
			"the node till lacks the image shop/web:1 and cannot pull it: no such host. Check its name and the registry, or copy an archive of the image to /var/lib/cairn/images on till."},
		{"no Secret", 0, waits("CreateContainerConfigError", `secret "db" not found`), "", `app cannot start: secret "db" not found`},
		{"pauses", 0, waits("CrashLoopBackOff", ""), "", "keeps crashing. See `kubectl -n shop logs web -c app`."},
		{"between pauses", 0, ended("OOMKilled", 3), "", "runs out of memory"},
		{"prints a secret", 0, func(p *corev1.Pod) {
			ended("Error", 3)(p)
			p.Status.ContainerStatuses[0].State.Terminated.Message = "password=tulip"
		}, "", "keeps crashing, with exit code"},
		{"runs between crashes", 0, runsAgain("Error", 3, time.Second, time.Second), "", "keeps crashing, with exit code 2"},
		{"has recovered", 0, runsAgain("Error", 3, time.Second, time.Minute), "", ""},
		{"restarted once", 0, runsAgain("Error", 1, time.Second, time.Second), "", ""},
		{"restarted after days", 0, runsAgain("Error", 3, 72*time.Hour, time.Second), "", ""},
		{"restarted after a power cut", 0, runsAgain("Unknown", 3, time.Second, time.Second), "", ""},
		{"ended once", 0, ended("Error", 0), "", ""},
		{"after a power cut", 0, ended("Unknown", 3), "", ""},
		{"waits for its claim", time.Second, unschedulable, "", ""},
		{"fits nowhere", time.Minute, unschedulable, "", "no node can run it: 1 Insufficient memory. See"},
		{"standby", time.Hour, runs, "Readiness probe failed", ""},
		{"failed Job", time.Hour, func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed }, "", ""},
		{"wrong command", 0, func(p *corev1.Pod) { ended("StartError", 0)(p); p.Status.Phase = corev1.PodFailed }, "", "the container app cannot start"},
		{"quotes its command", 0, waits("RunContainerError", `exec: "redis --requirepass tulip": executable file not found`), "", "app cannot start: executable file not found. See"},
		{"quotes a mount's options", time.Minute, waits("ContainerCreating", ""), "mount -o password=tulip", "no volume or no network. See"},
	} {
		pod := pending(tt.age)
		tt.change(pod)
		f, fails := Pod(pod, tt.warning, now)
		if fails != (tt.want != "") || !strings.Contains(f.String(), tt.want) || strings.Contains(f.String(), "tulip") {
			t.Errorf("%s: %q, %v; want %q", tt.name, f, fails, tt.want)
		}
	}
}
