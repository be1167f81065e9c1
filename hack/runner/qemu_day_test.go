package runner

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
)

// leaks are pods without limits. Each uses up in a minute or two what a faulty program uses up in hours.
var leaks = map[string]string{
	"memory":  `while sleep 1; do dd if=/dev/zero bs=20M count=1 | sleep 3600 & done`,
	"threads": `while sleep 3600 & do :; done`,
	"files":   `awk "BEGIN { for (;;) printf \"x\" > \"/data/\" i++ }"`,
	"disk":    `i=0; while fallocate -l 100M /data/$i; do i=$((i+1)); sleep 1; done; sleep 3600`,
}

const leakManifest = `kubectl apply --validate=false -f - <<'END'
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s, labels: {leaks: "yes"}}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, emptyDir: {}}]
      containers: [{name: leak, image: %[2]q, command: [/bin/busybox, sh, -c, %[3]q], volumeMounts: [{name: data, mountPath: /data}]}]
END`

// TestVMDay packs a bad day of a machine with 1 GiB into a quarter of an hour: pods leak, images come and go, and the power is cut.
// Nothing of Cairn's may be killed, no objects may pile up, and the shop's page is served in the end.
func TestVMDay(t *testing.T) {
	lane.Long(t, 12, lane.VM)
	// The kubelet would admit no pod for five minutes after each shortage.
	s := newShopMachine(t, busyPace, "cairn: {cluster: {kubelet_args: [eviction-pressure-transition-period=20s]}}")
	check(within(t, bootLimit), t, s, builtImage(t), s.o.Dir)
	for _, shift := range [][]string{{"memory", "threads"}, {"files", "disk"}} {
		for _, name := range shift {
			does(t, s, fmt.Sprintf(leakManifest, name, s.image, leaks[name]))
		}
		does(t, s, "ctr images import --index-name cairn.local/passing:1 /run/cairn/sys/seed/images/hello.tar && ctr images rm cairn.local/passing:1")
		for _, name := range shift {
			s.awaitEnd(t, name)
		}
		s.expectUnharmed(t)
		if err := s.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := s.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.says(t, "node ready", 0, bootLimit)
		does(t, s, "kubectl delete deployments -l leaks")
	}
	if err := FetchPage(within(t, bootLimit), s.Page()); err != nil {
		t.Error(err)
	}
	s.expectUnharmed(t)
}

// awaitEnd waits until the kernel or the kubelet has ended a pod that leaks.
func (s *shopMachine) awaitEnd(t *testing.T, name string) {
	t.Helper()
	if err := pollSlowly(within(t, bootLimit), "the leak of "+name+" is stopped", func(ctx context.Context) error {
		pods, err := s.cluster.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + name})
		if err != nil {
			return err
		}
		for _, p := range pods.Items {
			if p.Status.Reason == "Evicted" {
				t.Logf("%s: %s", name, p.Status.Message)
				return nil
			}
			for _, c := range p.Status.ContainerStatuses {
				if end := c.LastTerminationState.Terminated; end != nil {
					t.Logf("%s: %s, code %d after %v", name, end.Reason, end.ExitCode, end.FinishedAt.Sub(end.StartedAt.Time))
					return nil
				}
			}
		}
		return fmt.Errorf("%s", podStates(pods.Items))
	}); err != nil {
		t.Fatal(err)
	}
}

// expectUnharmed looks at what happened since the power came.
func (s *shopMachine) expectUnharmed(t *testing.T) {
	t.Helper()
	if l, ok := s.Console().Find(regexp.MustCompile(`no sign of life|Kernel panic`)); ok {
		t.Errorf("the system suffered: %s", l.Text)
	}
	if events := does(t, s, "cat /sys/fs/cgroup/cairn/memory.events"); !strings.Contains(events, "\noom_kill 0") {
		t.Errorf("the kernel killed a process of the system:\n%s", events)
	}
	pods, err := s.cluster.CoreV1().Pods(namespace).List(within(t, bootLimit), metav1.ListOptions{})
	if err != nil || len(pods.Items) > 220 { // the cluster keeps 200 that have ended
		t.Fatalf("%d Pod objects, %v", len(pods.Items), err)
	}
	t.Logf("%d Pod objects; %s", len(pods.Items), does(t, s, "grep MemAvailable /proc/meminfo"))
}
