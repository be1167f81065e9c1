package control

import (
	"net/url"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// TestApiserver asks a real apiserver what needs no controllers.
func TestApiserver(t *testing.T) {
	if testing.Short() {
		t.Skip("starts an apiserver")
	}
	t.Parallel()
	server := apiservertest.Start(t, apiservertest.User{Name: pki.NodeUser("till-1"), Groups: []string{pki.NodeGroup}})
	t.Run("pods at a shutdown", func(t *testing.T) { testPodPolicy(t, server) })
	t.Run("own node", func(t *testing.T) { testOwnNode(t, server) })
	t.Run("leases", func(t *testing.T) { testApiserverLeases(t, server) })
}

// testPodPolicy has a kubelet end pods because its machine goes down. Only those that are replaced, or not to run again, may end for good.
func testPodPolicy(t *testing.T, server *apiservertest.Server) {
	admin, kubelet := server.Client(t, apiservertest.Admin), server.Client(t, pki.NodeUser("till-1"))
	if err := ensurePolicy(t.Context(), admin, podPolicy()); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}
	if _, err := admin.CoreV1().ServiceAccounts("shop").Create(t.Context(), account, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	end := func(name, why string, restart corev1.RestartPolicy, owners ...metav1.OwnerReference) error {
		pods, no := admin.CoreV1().Pods("shop"), false
		pod, err := pods.Create(t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: owners},
			Spec: corev1.PodSpec{
				NodeName: "till-1", RestartPolicy: restart, AutomountServiceAccountToken: &no, Containers: []corev1.Container{{Name: "till", Image: "till"}},
			},
		}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		defer pods.Delete(t.Context(), name, *metav1.NewDeleteOptions(0))
		pod.Status = corev1.PodStatus{Phase: corev1.PodSucceeded, Conditions: []corev1.PodCondition{{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonTerminationByKubelet, Message: why,
		}}}
		_, err = kubelet.CoreV1().Pods("shop").UpdateStatus(t.Context(), pod, metav1.UpdateOptions{})
		return err
	}
	const shutdown = "Pod was terminated in response to imminent node shutdown." // of the kubelet's package nodeshutdown
	eventually(t, 30*time.Second, "the policy to keep a pod that nothing replaces", func() bool {
		err := end("alone", shutdown, corev1.RestartPolicyAlways)
		return apierrors.IsForbidden(err) && strings.Contains(err.Error(), podPolicyName)
	})
	replicaSet := metav1.OwnerReference{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "till", UID: "u"}
	for name, err := range map[string]error{
		"a pod that is replaced": end("replaced", shutdown, corev1.RestartPolicyAlways, replicaSet),
		"a pod that runs once":   end("once", shutdown, corev1.RestartPolicyNever),
		"a pod that was evicted": end("evicted", "The node was low on resource: memory.", corev1.RestartPolicyAlways),
	} {
		if err != nil {
			t.Errorf("%s cannot end: %v", name, err)
		}
	}
	testRejections(t, admin, kubelet, replicaSet)
}

// testRejections has a kubelet reject pods that arrive while its machine goes down. Only those may fail whose replacement goes elsewhere.
func testRejections(t *testing.T, admin, kubelet kubernetes.Interface, owner metav1.OwnerReference) {
	pods := admin.CoreV1().Pods("shop")
	for name, tt := range map[string]struct {
		change func(*corev1.Pod)
		reason string
		waits  bool
	}{
		"usual":     {func(*corev1.Pod) {}, "NodeShutdown", false},
		"tolerant":  {func(p *corev1.Pod) { p.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}} }, "NodeShutdown", true},
		"pinned":    {func(p *corev1.Pod) { p.Spec.NodeName = "till-1" }, "NodeShutdown", true},
		"bare":      {func(p *corev1.Pod) { p.OwnerReferences = nil }, "NodeShutdown", true},
		"too-large": {func(p *corev1.Pod) { p.Spec.NodeName = "till-1" }, "OutOfmemory", false},
	} {
		pod := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: []metav1.OwnerReference{owner}},
			Spec:       corev1.PodSpec{AutomountServiceAccountToken: new(false), Containers: []corev1.Container{{Name: "till", Image: "till"}}},
		}
		tt.change(pod)
		_, err := pods.Create(t.Context(), pod, metav1.CreateOptions{})
		if err == nil && pod.Spec.NodeName == "" {
			err = pods.Bind(t.Context(), &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: name}, Target: corev1.ObjectReference{Name: "till-1"}}, metav1.CreateOptions{})
		}
		if err == nil {
			pod, err = pods.Get(t.Context(), name, metav1.GetOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
		pod.Status = corev1.PodStatus{Phase: corev1.PodFailed, Reason: tt.reason, QOSClass: pod.Status.QOSClass}
		_, err = kubelet.CoreV1().Pods("shop").UpdateStatus(t.Context(), pod, metav1.UpdateOptions{})
		if refused := apierrors.IsForbidden(err) && strings.Contains(err.Error(), podPolicyName); refused != tt.waits || err != nil && !refused {
			t.Errorf("reject the pod %s: %v; want that refused: %v", name, err, tt.waits)
		}
		if err := pods.Delete(t.Context(), name, *metav1.NewDeleteOptions(0)); err != nil {
			t.Fatal(err)
		}
	}
}

// testOwnNode has a machine's daemon do to its Node what it does around an upgrade, with the rights of a kubelet in a cluster
// of Cairn's, and no more of them.
func testOwnNode(t *testing.T, server *apiservertest.Server) {
	kubelet := pki.NodeUser("till-1")
	admin := server.Client(t, apiservertest.Admin)
	budget := furnish(t, admin)
	node := ownnode.Client{Name: "till-1", Pause: 50 * time.Millisecond, Access: func() (kubeclient.Client, error) {
		config := server.Config(kubelet)
		client, err := rest.HTTPClientFor(config)
		if err != nil {
			return kubeclient.Client{}, err
		}
		u, err := url.Parse(config.Host)
		return kubeclient.Client{HTTP: client, Server: u}, err
	}}

	if err := node.Annotate(t.Context(), map[string]string{nodeupgrade.StateAnnotation: "x"}); err != nil {
		t.Error(err)
	}
	// The budget's controller, which is not here, has to allow the disruption first.
	d, err := node.Drain(t.Context(), 3*time.Second)
	if err != nil || len(d.Left) != 1 || !strings.Contains(d.Left[0], "429") {
		t.Errorf("Drain = %+v, %v; want the pod left for its budget", d, err)
	}
	// It allows two: the request that the first drain abandoned may still use one up, and evict nothing.
	budget.Status = policyv1.PodDisruptionBudgetStatus{ObservedGeneration: budget.Generation, DisruptionsAllowed: 2, CurrentHealthy: 2, ExpectedPods: 2}
	if _, err := admin.PolicyV1().PodDisruptionBudgets("default").UpdateStatus(t.Context(), budget, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	if d, err := node.Drain(t.Context(), time.Minute); err != nil || d.Moved != 1 || len(d.Left) > 0 {
		t.Errorf("Drain = %+v, %v; want the pod moved", d, err)
	}
	for _, want := range []bool{true, false} {
		n, err := admin.CoreV1().Nodes().Get(t.Context(), "till-1", metav1.GetOptions{})
		if err != nil || n.Spec.Unschedulable != want || (n.Annotations[nodeupgrade.CordonAnnotation] != "") != want || n.Annotations[nodeupgrade.StateAnnotation] != "x" {
			t.Errorf("node: unschedulable %v, annotations %v, %v; want it cordoned: %v", n.Spec.Unschedulable, n.Annotations, err, want)
		}
		if err := node.Uncordon(t.Context()); err != nil {
			t.Error(err)
		}
	}
	failed := ownnode.Condition{Type: "UpgradeFailed", Holds: true, Reason: "Panic", Message: "no init"}
	if err := node.Report(t.Context(), failed); err != nil {
		t.Error(err)
	}
	n, err := admin.CoreV1().Nodes().Get(t.Context(), "till-1", metav1.GetOptions{})
	if err != nil || len(n.Status.Conditions) != 2 {
		t.Errorf("conditions %+v, %v; want the kubelet's and UpgradeFailed", n.Status.Conditions, err)
	}
	events, err := admin.CoreV1().Events("default").List(t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.kind=Node,reason=UpgradeFailed"})
	if err != nil || len(events.Items) != 1 || events.Items[0].Type != corev1.EventTypeWarning {
		t.Errorf("events %+v, %v; want one warning", events, err)
	}
	other := node
	other.Name = "till-2"
	if err := other.Cordon(t.Context()); err == nil {
		t.Error("a machine cordoned another one")
	}
}

// furnish makes two Ready nodes, a pod on the first, and its budget.
func furnish(t *testing.T, admin kubernetes.Interface) *policyv1.PodDisruptionBudget {
	t.Helper()
	ctx := t.Context()
	for _, b := range bindings() {
		if _, err := admin.RbacV1().ClusterRoleBindings().Create(ctx, &b, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"till-1", "till-2"} {
		n, err := admin.CoreV1().Nodes().Create(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		if _, err := admin.CoreV1().Nodes().UpdateStatus(ctx, n, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default", Namespace: "default"}}
	if _, err := admin.CoreV1().ServiceAccounts("default").Create(ctx, account, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	yes, no, zero, one := true, false, int64(0), intstr.FromInt32(1)
	labels := map[string]string{"app": "till"}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "till", Labels: labels, OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "till", UID: "u", Controller: &yes},
		}},
		Spec: corev1.PodSpec{
			NodeName: "till-1", TerminationGracePeriodSeconds: &zero, AutomountServiceAccountToken: &no, // no kubelet is there to end it
			Containers: []corev1.Container{{Name: "till", Image: "till"}},
		},
	}
	made, err := admin.CoreV1().Pods("default").Create(ctx, pod, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	made.Status.Phase = corev1.PodRunning // one that is pending needs no budget
	made.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	if _, err := admin.CoreV1().Pods("default").UpdateStatus(ctx, made, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	budget, err := admin.PolicyV1().PodDisruptionBudgets("default").Create(ctx, &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "till"},
		Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: &one, Selector: &metav1.LabelSelector{MatchLabels: labels}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return budget
}
