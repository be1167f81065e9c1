package control

import (
	"errors"
	"io"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/hack/freeport"
	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/store/etcdtest"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/problem"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// founder starts the first server of a cluster.
func founder(t *testing.T, store string) (*serverProcess, *kubernetes.Clientset) {
	s := newServer(t, 1, int(freeport.For(t).Port()), store)
	s.Identity = strings.Repeat("a", 64)
	s.start(t)
	client := clientOf(t, s.options())
	makeNode(t, client)
	return s, client
}

// createAll creates the objects of a file. It waits for the kinds that the file defines.
func createAll(t *testing.T, o Options, path string) {
	t.Helper()
	config, err := o.AdminConfig()
	must(t, err)
	file, err := os.Open(path)
	must(t, err)
	defer file.Close()
	client, documents := dynamic.NewForConfigOrDie(config), yaml.NewYAMLToJSONDecoder(file)
	for {
		var object unstructured.Unstructured
		err := documents.Decode(&object)
		if errors.Is(err, io.EOF) {
			return
		}
		must(t, err)
		resource, _ := meta.UnsafeGuessKindToResource(object.GroupVersionKind())
		eventually(t, time.Minute, "creation of "+object.GetName(), func() bool {
			if _, err = client.Resource(resource).Namespace(object.GetNamespace()).Create(t.Context(), &object, metav1.CreateOptions{}); err != nil {
				t.Log(err)
			}
			return err == nil
		})
	}
}

// awaitProblem waits until the server reports a problem of an object, and returns it.
func (s *serverProcess) awaitProblem(t *testing.T, code problem.Code, object string) (found problem.Problem) {
	t.Helper()
	eventually(t, 3*time.Minute, string(code)+" of "+object, func() bool {
		all := s.problems(t)
		i := slices.IndexFunc(all, func(p problem.Problem) bool { return p.Code == code && p.Object == object })
		if i >= 0 {
			found = all[i]
		}
		return i >= 0
	})
	t.Log(found)
	return found
}

func (s *serverProcess) problems(t *testing.T) problem.List {
	all, err := problem.Read(s.Dir, "control")
	must(t, err)
	return all
}

// admits reports whether the server lets machines join.
func (s *serverProcess) admits(t *testing.T) bool {
	o := s.options()
	response, err := httpClient(t, o, "").Get(o.url() + join.CAPath)
	must(t, err)
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// scheduled returns the pods of an application in the namespace guard that have a node.
func scheduled(t *testing.T, client kubernetes.Interface, app string) []corev1.Pod {
	pods, err := client.CoreV1().Pods("guard").List(t.Context(), metav1.ListOptions{LabelSelector: "app=" + app, FieldSelector: "spec.nodeName=till-1"})
	must(t, err)
	return pods.Items
}

// TestStartsDespiteAdmission starts a server in a cluster whose webhooks, policy and quotas refuse every write, whose aggregated API and
// conversion webhook are dead, and which lacks objects that a start writes.
func TestStartsDespiteAdmission(t *testing.T) {
	lane.Long(t, 2, lane.Unit)
	t.Parallel()
	s, client := founder(t, startEtcd(t, nil))
	ctx, now := t.Context(), metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}
	createAll(t, s.options(), "testdata/obstacles.yaml")
	eventually(t, time.Minute, "pods", func() bool { return len(scheduled(t, client, "guard")) == 1 && len(scheduled(t, client, "other")) == 1 })

	// The controllers would bring back at once what is deleted next, so another server holds their lease.
	holdLease(t, client)
	s.end(t, unix.SIGKILL)
	s.start(t)
	must(t,
		client.CoreV1().Pods("guard").DeleteCollection(ctx, now, metav1.ListOptions{}),
		client.CoreV1().ServiceAccounts("default").Delete(ctx, "default", now),
		client.CoreV1().ServiceAccounts("kube-system").DeleteCollection(ctx, now, metav1.ListOptions{}),
		client.RbacV1().ClusterRoleBindings().Delete(ctx, adminsGroup, now),
		client.RbacV1().ClusterRoleBindings().Delete(ctx, "system:kube-scheduler", now),
		client.AdmissionregistrationV1().ValidatingAdmissionPolicies().Delete(ctx, nodePolicyName, now),
	)
	createAll(t, s.options(), "testdata/admission.yaml")
	_, err := client.CoordinationV1().Leases(leaseNamespace).Patch(ctx, leaseName, types.MergePatchType, []byte(`{"spec":{"holderIdentity":"shop-1_old"}}`), metav1.PatchOptions{})
	must(t, err)
	s.end(t, unix.SIGKILL)
	s.Announce = "192.0.2.9"
	t.Logf("ready after %s", s.start(t))
	defer s.end(t, unix.SIGTERM)

	_, noBinding := client.RbacV1().ClusterRoleBindings().Get(ctx, adminsGroup, metav1.GetOptions{})
	_, noPolicy := client.AdmissionregistrationV1().ValidatingAdmissionPolicies().Get(ctx, nodePolicyName, metav1.GetOptions{})
	records, err := join.ListNodes(ctx, client)
	must(t, noBinding, noPolicy, err)
	if !s.admits(t) || !slices.Contains(records[0].Addresses, netip.MustParseAddr(s.Announce)) {
		t.Errorf("admits machines: %t, record %+v; want it to, and the new address", s.admits(t), records[0])
	}
	s.awaitProblem(t, problem.WebhookUnavailable, "ValidatingWebhookConfiguration guard")
	s.awaitProblem(t, problem.WebhookUnavailable, "MutatingWebhookConfiguration guard")
	if p := s.awaitProblem(t, problem.AdmissionDenied, "ValidatingAdmissionPolicy freeze"); strings.Contains(p.String(), "hunter2") {
		t.Errorf("%v quotes the policy's message", p)
	}

	must(t, client.AdmissionregistrationV1().ValidatingAdmissionPolicies().Delete(ctx, "freeze", now))
	eventually(t, 2*time.Minute, "the webhook's own pod", func() bool { return len(scheduled(t, client, "guard")) == 1 })
	_, err = client.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "cairn-x"}}, metav1.CreateOptions{})
	if others := scheduled(t, client, "other"); err == nil || len(others) > 0 {
		t.Errorf("create a ConfigMap: %v; %d other pods; want the webhooks to refuse both", err, len(others))
	}

	must(t,
		client.AdmissionregistrationV1().ValidatingWebhookConfigurations().Delete(ctx, "guard", now),
		client.AdmissionregistrationV1().MutatingWebhookConfigurations().Delete(ctx, "guard", now),
	)
	eventually(t, 2*time.Minute, "the other pod", func() bool { return len(scheduled(t, client, "other")) == 1 })
	eventually(t, time.Minute, "end of the webhooks' problems", func() bool { return !s.problems(t).Has(problem.WebhookUnavailable) })
}

// holdLease gives the lease of the controllers to another server for an hour.
func holdLease(t *testing.T, client kubernetes.Interface) {
	t.Helper()
	patch := []byte(`{"spec":{"holderIdentity":"other_x","leaseDurationSeconds":3600}}`)
	_, err := client.CoordinationV1().Leases(leaseNamespace).Patch(t.Context(), leaseName, types.MergePatchType, patch, metav1.PatchOptions{})
	must(t, err)
}

// TestStartsOnAFullStore starts a server on an etcd that refuses every write. The second time, the start has something to write.
func TestStartsOnAFullStore(t *testing.T) {
	lane.Long(t, 3, lane.Unit)
	t.Parallel()
	etcd := etcdtest.Start(t, t.TempDir(), nil)
	alarm := func(action pb.AlarmRequest_AlarmAction) {
		_, err := etcd.Server.Alarm(t.Context(), &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE, MemberID: uint64(etcd.Server.MemberID())})
		must(t, err)
	}
	s, client := founder(t, "http://"+etcd.Clients[0].Addr().String())
	ctx := t.Context()
	deploy(t, client, "before")
	s.end(t, unix.SIGKILL)
	alarm(pb.AlarmRequest_ACTIVATE)
	t.Logf("ready after %s", s.start(t))
	s.awaitProblem(t, problem.ControllersNotRunning, "Lease kube-system/cairn-controllers")
	if got := s.problems(t); len(got) != 1 || !s.admits(t) {
		t.Errorf("problems %v, admits machines: %t; want that only the lease was to be written", got, s.admits(t))
	}

	must(t,
		client.AdmissionregistrationV1().ValidatingAdmissionPolicies().Delete(ctx, nodePolicyName, metav1.DeleteOptions{}),
		client.FlowcontrolV1().FlowSchemas().Delete(ctx, "probes", metav1.DeleteOptions{}),
	)
	s.end(t, unix.SIGKILL)
	s.Announce, s.APIServerArgs = "192.0.2.9", []string{"service-node-port-range=31000-31009"}
	t.Logf("ready after %s", s.start(t))
	defer s.end(t, unix.SIGTERM)
	s.awaitProblem(t, problem.SetupIncomplete, "ValidatingAdmissionPolicy "+nodePolicyName)
	s.awaitProblem(t, problem.SetupIncomplete, "Secret kube-system/cairn-node-shop-1")
	s.awaitProblem(t, problem.SetupIncomplete, writingHooks["start-service-ip-repair-controllers"])
	if s.admits(t) {
		t.Error("it admits machines without its policy for Nodes")
	}

	alarm(pb.AlarmRequest_DEACTIVATE)
	eventually(t, 3*time.Minute, "end of all problems", func() bool { return len(s.problems(t)) == 0 && s.admits(t) })
	deploy(t, client, "afterwards")
	_, err := client.FlowcontrolV1().FlowSchemas().Get(ctx, "probes", metav1.GetOptions{})
	must(t, err)
}

// TestStartsWithoutRights starts a server whose controller manager may not create the account of a controller.
func TestStartsWithoutRights(t *testing.T) {
	lane.Long(t, 1, lane.Unit)
	t.Parallel()
	s, client := founder(t, startEtcd(t, nil))
	ctx, roles := t.Context(), client.RbacV1().ClusterRoles()
	deploy(t, client, "before")
	role, err := roles.Get(ctx, "system:kube-controller-manager", metav1.GetOptions{})
	must(t, err)
	rules := role.Rules
	role.Annotations[rbacv1.AutoUpdateAnnotationKey] = "false"
	role.Rules = []rbacv1.PolicyRule{{APIGroups: []string{"*"}, Resources: []string{"*"}, Verbs: []string{"get", "list", "watch"}}}
	role, err = roles.Update(ctx, role, metav1.UpdateOptions{})
	must(t, err, client.CoreV1().ServiceAccounts("kube-system").Delete(ctx, "job-controller", metav1.DeleteOptions{}))
	s.end(t, unix.SIGKILL)
	s.start(t)
	defer s.end(t, unix.SIGTERM)
	s.awaitProblem(t, problem.ControllersNotRunning, managerName)

	role.Rules = rules
	_, err = roles.Update(ctx, role, metav1.UpdateOptions{})
	must(t, err)
	deploy(t, client, "afterwards")
}
