package failover

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/cluster/presence"
	"github.com/cairn-os/cairn/pkg/kube/nodefit"
)

// pods have their owner's kind and their spec. Those whose name begins with "moves" are to move.
var pods = map[string][2]string{
	"moves-web":        {"ReplicaSet", `volumes: [{name: v, emptyDir: {}}]`},
	"moves-job":        {"Job", ``},
	"moves-shared":     {"ReplicaSet", `volumes: [{name: v, persistentVolumeClaim: {claimName: shared}}]`},
	"moves-reads-host": {"ReplicaSet", `{volumes: [{name: v, hostPath: {path: /etc/localtime}}], containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v, readOnly: true}]}]}`},
	"moves-tolerant":   {"ReplicaSet", `{nodeSelector: {name: tainted}, tolerations: [{key: role, operator: Exists}]}`},
	"writes-host":      {"ReplicaSet", `{volumes: [{name: v, hostPath: {path: /var/sales}}], containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}]}`},
	"local":            {"ReplicaSet", `volumes: [{name: v, persistentVolumeClaim: {claimName: local}}]`},
	"one-writer":       {"ReplicaSet", `volumes: [{name: v, persistentVolumeClaim: {claimName: one-writer}}]`},
	"no-claim":         {"ReplicaSet", `volumes: [{name: v, persistentVolumeClaim: {claimName: absent}}]`},
	"selects-dead":     {"ReplicaSet", `nodeSelector: {name: dead}`},
	"selects-tainted":  {"ReplicaSet", `nodeSelector: {name: tainted}`},
	"names-dead":       {"ReplicaSet", `nodeName: dead`},
	"patient":          {"ReplicaSet", `tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 3600}]`},
	"stateful":         {"StatefulSet", ``},
	"daemon":           {"DaemonSet", ``},
	"bare":             {"", ``},
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	o := new(T)
	must(0, yaml.UnmarshalStrict([]byte(text), o))(t)
	return o
}

// newShop returns a cluster with the pods on the node "dead".
func newShop(t *testing.T) kubernetes.Interface {
	client := apiservertest.Start(t).Client(t, apiservertest.Admin)
	ctx, core, create := t.Context(), client.CoreV1(), metav1.CreateOptions{}
	for name, spec := range map[string]string{"dead": "{}", "living": "{}", "tainted": "{taints: [{key: role, effect: NoSchedule}]}"} {
		want := parse[corev1.Node](t, `{metadata: {name: `+name+`, labels: {name: `+name+`}}, spec: `+spec+`, status: {conditions: [{type: Ready, status: "True"}]}}`)
		node := must(core.Nodes().Create(ctx, want, create))(t)
		node.Spec = want.Spec // without the taint of a new Node
		must(core.Nodes().Update(ctx, node, metav1.UpdateOptions{}))(t)
	}
	must(core.ServiceAccounts("default").Create(ctx, parse[corev1.ServiceAccount](t, `metadata: {name: default}`), create))(t)
	for name, kind := range map[string]string{
		"shared": "[ReadWriteMany], nfs: {server: nas, path: /}", "one-writer": "[ReadWriteOnce], nfs: {server: nas, path: /}", "local": "[ReadWriteMany], hostPath: {path: /v}",
	} {
		volume := parse[corev1.PersistentVolume](t, `{metadata: {name: `+name+`}, spec: {capacity: {storage: 1Gi}, accessModes: `+kind+`}}`)
		claim := parse[corev1.PersistentVolumeClaim](t, `{metadata: {name: `+name+`}, spec: {volumeName: `+name+`, resources: {requests: {storage: 1Gi}}}}`)
		claim.Spec.AccessModes = volume.Spec.AccessModes
		must(core.PersistentVolumes().Create(ctx, volume, create))(t)
		must(core.PersistentVolumeClaims("default").Create(ctx, claim, create))(t)
	}
	for name, p := range pods {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: *parse[corev1.PodSpec](t, p[1])}
		if pod.Spec.Containers == nil {
			pod.Spec.Containers = []corev1.Container{{Name: "c", Image: "i"}}
		}
		if p[0] != "" {
			pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: p[0], Name: name, UID: "1", Controller: new(true)}}
		}
		if must(core.Pods("default").Create(ctx, pod, create))(t).Spec.NodeName == "" {
			must(0, core.Pods("default").Bind(ctx, &corev1.Binding{ObjectMeta: pod.ObjectMeta, Target: corev1.ObjectReference{Name: "dead"}}, create))(t)
		}
		pod = must(core.Pods("default").Get(ctx, name, metav1.GetOptions{}))(t)
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		must(core.Pods("default").UpdateStatus(ctx, pod, metav1.UpdateOptions{}))(t)
	}
	return client
}

// state is what has become of the node "dead".
type state struct {
	Ready     bool
	ReadyPods int
	Deleted   []string
}

func TestFailover(t *testing.T) {
	client := newShop(t)
	var movers []string
	for name := range pods {
		if strings.HasPrefix(name, "moves") {
			movers = append(movers, name)
		}
	}
	slices.Sort(movers)
	longAgo := time.Now().Add(-time.Hour)
	for _, tt := range []struct { // each goes further than the one before
		name string
		loss presence.Loss
		want state
	}{
		{"the server is cut off", presence.Loss{Node: "dead", Kind: presence.Isolation, Since: longAgo}, state{true, len(pods), nil}},
		{"a machine without a Node", presence.Loss{Node: "joining", Kind: presence.Failure, Since: longAgo}, state{true, len(pods), nil}},
		{"the shop has lost its power", presence.Loss{Node: "dead", Kind: presence.Outage, Since: longAgo}, state{}},
		{"it has just failed", presence.Loss{Node: "dead", Kind: presence.Failure, Since: time.Now().Add(time.Hour)}, state{}},
		{"it stays away", presence.Loss{Node: "dead", Kind: presence.Failure, Since: longAgo}, state{Deleted: movers}},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		changed, asked := make(chan struct{}), false
		close(changed)
		c := Controller{Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Losses: func() ([]presence.Loss, <-chan struct{}) {
			if asked {
				cancel()
			}
			asked = true
			return []presence.Loss{tt.loss}, changed
		}}
		must(0, c.Run(ctx, client))(t)
		cancel()
		got := state{Ready: nodefit.IsReady(must(client.CoreV1().Nodes().Get(t.Context(), "dead", metav1.GetOptions{}))(t))}
		for _, pod := range must(podsOf(t.Context(), client, "dead"))(t) {
			if podutil.IsPodReady(&pod) {
				got.ReadyPods++
			}
			if pod.DeletionTimestamp != nil {
				got.Deleted = append(got.Deleted, pod.Name)
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}
