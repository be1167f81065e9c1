package diagnosis

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

func ago(d time.Duration) metav1.Time { return metav1.NewTime(now.Add(-d)) }

func node(name string, ready corev1.ConditionStatus) corev1.Node {
	return corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready, LastTransitionTime: ago(6 * time.Minute)}}},
	}
}

func ownedBy(kind, uid string) []metav1.OwnerReference {
	return []metav1.OwnerReference{{Kind: kind, Name: "web", UID: types.UID(uid), Controller: new(true)}}
}

// pod returns a pod that was made some time ago, and runs on a node without being ready.
func pod(on string, age time.Duration, changes ...func(*corev1.Pod)) corev1.Pod {
	p := pending(age)
	runs(p)
	p.CreationTimestamp, p.Spec.NodeName, p.Spec.RestartPolicy = ago(age), on, corev1.RestartPolicyAlways
	for _, change := range changes {
		change(p)
	}
	return *p
}

func ready(p *corev1.Pod)       { p.Status.Conditions[2].Status = corev1.ConditionTrue }
func terminating(p *corev1.Pod) { p.DeletionTimestamp = new(ago(time.Minute)) }
func starts(p *corev1.Pod)      { p.Status.Phase = corev1.PodPending }

func completes(p *corev1.Pod) {
	c := &p.Status.ContainerStatuses[0]
	c.RestartCount, c.State.Terminated = 2, &corev1.ContainerStateTerminated{Reason: "Completed"}
}

func failed(reason string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Status.Phase, p.Status.Reason, p.Status.Message = corev1.PodFailed, reason, "tulip"
	}
}

// shop returns a view from the server hub, with the node till, and the node dead, which is off. All pods belong to one workload.
func shop(kind string, wanted int32, pods []corev1.Pod) view {
	meta := metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "web", CreationTimestamp: ago(time.Hour)}
	v := view{
		now: now, own: "hub", pods: pods, running: map[string]bool{},
		nodes: byName([]corev1.Node{node("hub", corev1.ConditionTrue), node("till", corev1.ConditionTrue), node("dead", corev1.ConditionUnknown)}),
	}
	owner := ownedBy(kind, "web")
	switch kind {
	case "Deployment":
		v.controllers = controllersOf([]appsv1.Deployment{{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{Replicas: &wanted}}},
			[]appsv1.ReplicaSet{{ObjectMeta: metav1.ObjectMeta{UID: "set", OwnerReferences: owner}}}, nil, nil)
		owner = ownedBy("ReplicaSet", "set")
	case "StatefulSet":
		v.controllers = controllersOf(nil, nil, []appsv1.StatefulSet{{ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{Replicas: &wanted}}}, nil)
	case daemonSet:
		v.controllers = controllersOf(nil, nil, nil, []appsv1.DaemonSet{{ObjectMeta: meta, Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: wanted}}})
	case "Pod":
		owner = nil
	}
	for i := range pods {
		pods[i].Name = fmt.Sprint("web-", i)
		pods[i].UID, pods[i].OwnerReferences = types.UID(pods[i].Name), owner
	}
	return v
}

func TestWorkloads(t *testing.T) {
	type pods = []corev1.Pod
	type codes = []problem.Code
	const hour, minute = time.Hour, time.Minute
	down, degraded := problem.WorkloadDown, problem.WorkloadDegraded
	for _, tt := range []struct {
		name, kind string
		wanted     int32
		pods       pods
		want       codes
		says       string // a part of the first problem
	}{
		{"serves", "Deployment", 1, pods{pod("till", hour, ready)}, nil, ""},
		{"scaled to zero", "Deployment", 0, pods{pod("till", hour, terminating)}, nil, ""},
		{"its machine has died", "StatefulSet", 1, pods{pod("dead", hour, ready, terminating)}, codes{problem.PodOnDeadNode, down}, "`kubectl delete node dead`"},
		{"one of two machines has died", "Deployment", 2, pods{pod("dead", hour, ready), pod("till", hour, ready)}, codes{degraded}, "1 of 2 pods"},
		{"has moved", "Deployment", 1, pods{pod("dead", hour, ready, terminating), pod("till", minute, ready)}, nil, ""},
		{"a bare pod's machine has died", "Pod", 0, pods{pod("dead", hour, ready, terminating)}, codes{problem.PodOnDeadNode}, "Pod shop/web-0"},
		{"an operator's machine has died", "Database", 0, pods{pod("dead", hour, ready)}, codes{problem.PodOnDeadNode, down}, ""},
		{"a till is off at night", daemonSet, 2, pods{pod("dead", hour), pod("till", hour, ready)}, nil, ""},
		{"so is its static pod", "Node", 0, pods{pod("dead", hour)}, nil, ""},
		{"rejected again and again", "Deployment", 1, pods{
			pod("till", 2*time.Second, failed("SysctlForbidden")), pod("till", time.Second, failed("SysctlForbidden")), pod("till", 0, starts),
		}, codes{problem.PodRejected, down}, "web-0 and 1 more: the node till has rejected it: SysctlForbidden"},
		{"rejected and mended", "Deployment", 1, pods{pod("till", minute, failed("SysctlForbidden")), pod("till", 0, ready)}, nil, ""},
		{"evicted long ago, and restarting", "Deployment", 1, pods{pod("till", hour, failed("Evicted")), pod("till", 0, starts)}, codes{degraded}, ""},
		{"ended by a reboot", "Deployment", 1, pods{pod("till", 0, failed("Terminated")), pod("till", 0, starts)}, codes{degraded}, ""},
		{"a bare pod is evicted", "Pod", 0, pods{pod("till", hour, failed("Evicted"))}, codes{problem.PodRejected}, "create it again"},
		{"evicted unseen", "Deployment", 1, pods{pod("hub", hour, ready)}, codes{problem.PodNotRunning, down}, ""},
		{"crashes", "Deployment", 1, pods{pod("till", 0, waits("CrashLoopBackOff", ""))}, codes{problem.PodCrashing, down}, ""},
		{"keeps ending with 0", "Deployment", 1, pods{pod("till", 0, completes)}, codes{problem.PodCrashing, down}, "exit code 0"},
		{"its init container has run again", "Deployment", 1, pods{pod("till", hour, ready, completes, func(p *corev1.Pod) {
			p.Spec.InitContainers, p.Status.InitContainerStatuses, p.Status.ContainerStatuses = p.Spec.Containers, p.Status.ContainerStatuses, nil
		})}, nil, ""},
		{"names a node that never was", "Pod", 0, pods{pod("ghost", 0)}, codes{problem.PodOnDeadNode}, "does not exist"},
		{"warms up", "Deployment", 1, pods{pod("till", minute)}, codes{degraded}, "0 of 1 pods"},
		{"pulls its image", "Deployment", 1, pods{pod("till", 4*minute, starts)}, codes{degraded}, ""},
		{"never passes its probe", "Deployment", 1, pods{pod("till", 3*minute)}, codes{down}, "`kubectl -n shop describe deployment web`"},
		{"has a standby", "StatefulSet", 2, pods{pod("till", hour), pod("till", hour, ready)}, codes{degraded}, ""},
		{"has no pod, and nobody says why", "Deployment", 1, nil, codes{down}, ""},
		{"a Job", "Job", 0, pods{pod("till", hour, func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever })}, nil, ""},
		{"a bare pod is deleted", "Pod", 0, pods{pod("till", hour, terminating)}, nil, ""},
	} {
		got := shop(tt.kind, tt.wanted, tt.pods).ofWorkloads()
		if !slices.Equal(got.Codes(), tt.want) || len(got) > 0 && !strings.Contains(got[0].String(), tt.says) {
			t.Errorf("%s: %v %v; want %v, the first with %q", tt.name, got.Codes(), got, tt.want, tt.says)
		}
		if strings.Contains(fmt.Sprint(got), "tulip") {
			t.Errorf("%s: a text quotes the kubelet: %v", tt.name, got)
		}
	}
}

func TestPodThatRunsHere(t *testing.T) {
	v := shop("Deployment", 1, []corev1.Pod{pod("hub", time.Hour, ready)})
	for _, running := range []map[string]bool{{"shop/web-0": true}, nil} {
		v.running = running
		if got := v.ofWorkloads(); len(got) > 0 {
			t.Errorf("with the running pods %v: %v; want no problem", running, got)
		}
	}
}

func TestAddonsComeFirst(t *testing.T) {
	v := shop("Pod", 0, []corev1.Pod{pod("till", time.Hour), pod("till", time.Hour, func(p *corev1.Pod) { p.Namespace = "kube-system" })})
	if got := v.ofWorkloads(); len(got) != 2 || got[0].Object != "Pod kube-system/web-1" {
		t.Errorf("ofWorkloads() = %v; want the pod of kube-system, and then the other", got)
	}
}

func TestOtherMachines(t *testing.T) {
	said, err := json.Marshal(problem.List{
		problem.ProcessStopped.New("process dns", "it was stopped").WithRemedy("Start it."),
		problem.VolumeMissing.New("", "shop/sales is missing").WithRemedy("Run `cairnctl volumes create-empty shop/sales`."),
		{Code: "OfALaterRelease", Severity: problem.Error, Text: "new\x1b[2J", Remedy: "Upgrade."},
		{Code: "\x1b[2J", Text: "forged"},
	})
	if err != nil {
		t.Fatal(err)
	}
	v := shop("Pod", 0, nil)
	var got []string
	for _, name := range []string{"hub", "till", "dead"} {
		v.nodes[name].Annotations = map[string]string{status.ProblemsAnnotation: string(said)}
		for _, p := range v.ofNode(v.nodes[name]) {
			got = append(got, fmt.Sprint(p.Severity, " ", p.Code, " ", p))
		}
	}
	want := []string{
		"warning ProcessStopped Node till: process dns: it was stopped. On till: Start it.",
		"error VolumeMissing Node till: shop/sales is missing. On till: Run `cairnctl volumes create-empty shop/sales`.",
		"warning OfALaterRelease Node till: new [2J. On till: Upgrade.",
		"warning NodeDown Node dead: it is not Ready. Switch it on, and check its network. If it is gone for good, see `cairnctl help dead-machine`, and run `kubectl delete node dead`.",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}
}

func TestFrozenProblems(t *testing.T) {
	n := node("till", corev1.ConditionTrue)
	n.Annotations = map[string]string{status.ProblemsAnnotation: string(frozen.Read(t, "data/2.4/problems.json"))}
	want := problem.List{{
		Code: problem.ProcessStopped, Severity: problem.Warning, Object: "Node till", Since: time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC),
		Text: "process dns: it was stopped", Remedy: "On till: Start it.",
	}}
	if diff := cmp.Diff(want, reportedBy(&n)); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}
}

func TestStaticPods(t *testing.T) {
	dir := t.TempDir()
	v := shop("Node", 0, []corev1.Pod{pod("hub", time.Hour)})
	v.pods[0].Name, v.running["default/unmirrored-hub"] = "mirrored-hub", true
	for name, text := range map[string]string{
		"mirrored.yaml": "metadata: {name: mirrored, namespace: shop}", "unmirrored.json": `{"metadata": {"name": "unmirrored"}}`,
		"refused.yaml": "metadata: {name: refused}", "broken.yaml": "kind: [", ".hidden": "", "new.yaml": "metadata: {name: new}",
	} {
		path, written := filepath.Join(dir, name), now.Add(-time.Hour)
		if name == "new.yaml" {
			written = now
		}
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, written, written)); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for _, p := range v.ofStaticPods(dir) {
		got = append(got, filepath.Base(p.Object))
	}
	if want := []string{"broken.yaml", "refused.yaml"}; !slices.Equal(got, want) {
		t.Errorf("ofStaticPods() names %v; want %v", got, want)
	}
}
