package lockout

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/problem"
)

var (
	admin    = &user.DefaultInfo{Name: "admin", Groups: []string{user.SystemPrivilegedGroup}}
	cairn    = &user.DefaultInfo{Name: pki.ControlUser, Groups: admin.Groups}
	loopback = &user.DefaultInfo{Name: user.APIServerUser, Groups: admin.Groups}
	kubelet  = &user.DefaultInfo{Name: "system:node:till", Groups: []string{user.NodesGroup}}
	replicas = account("kube-system:replicaset-controller")
)

func account(name string) user.Info { return &user.DefaultInfo{Name: "system:serviceaccount:" + name} }

// request returns one such as "create pods/binding shop/till". Its object is a pod whose label app is the name.
func request(who user.Info, text string) admission.Attributes {
	words := strings.Fields(text)
	resource, sub, _ := strings.Cut(words[1], "/")
	namespace, name, _ := strings.Cut(words[2], "/")
	pod := &core.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}}}
	return admission.NewAttributesRecord(pod, nil, schema.GroupVersionKind{}, namespace, name, schema.ParseGroupResource(resource).WithVersion("v1"), sub,
		admission.Operation(strings.ToUpper(words[0])), nil, false, who)
}

var guardService = &corev1.Service{
	ObjectMeta: metav1.ObjectMeta{Namespace: "policy", Name: "guard"}, Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "guard"}},
}

func TestRules(t *testing.T) {
	manager, scheduler := &user.DefaultInfo{Name: user.KubeControllerManager}, &user.DefaultInfo{Name: user.KubeScheduler}
	for _, tt := range []struct {
		who           user.Info
		request, want string
	}{
		{loopback, "update endpoints default/kubernetes", "exempt"},
		{&user.DefaultInfo{Name: user.APIServerUser}, "update endpoints default/kubernetes", ""},
		{cairn, "update leases.coordination.k8s.io kube-system/cairn-controllers", "exempt"},
		{cairn, "create secrets kube-system/cairn-node-till", "exempt"},
		{cairn, "create clusterrolebindings.rbac.authorization.k8s.io /cairn:admins", "exempt"},
		{cairn, "update customresourcedefinitions.apiextensions.k8s.io /addons.k3s.cattle.io", "exempt"},
		{cairn, "create secrets shop/cairn-x", ""},
		{cairn, "create secrets kube-system/of-a-manifest", ""},
		{cairn, "create pods kube-system/cairn-x", ""},
		{cairn, "update nodes /till", "essential"},
		{cairn, "delete pods shop/web", "essential"},
		{&user.DefaultInfo{Name: pki.ControlUser}, "create secrets kube-system/cairn-node-till", ""},
		{admin, "delete secrets kube-system/cairn-node-till", ""},
		{admin, "update nodes /till", ""},
		{admin, "create pods policy/guard", ""},
		{manager, "create serviceaccounts/token kube-system/job-controller", "exempt"},
		{manager, "create serviceaccounts/token shop/till", ""},
		{kubelet, "update leases.coordination.k8s.io kube-node-lease/till", "exempt"},
		{kubelet, "create nodes /till", "essential"},
		{kubelet, "update pods/status shop/till", "essential"},
		{kubelet, "create events shop/x", "essential"},
		{kubelet, "create pods policy/guard", ""},
		{scheduler, "create pods/binding shop/till", "essential"},
		{account("kube-system:endpointslice-controller"), "update endpointslices.discovery.k8s.io policy/guard-x", "essential"},
		{account("shop:endpointslice-controller"), "update endpointslices.discovery.k8s.io policy/guard-x", ""},
		{account("kube-system:traefik"), "update ingresses.networking.k8s.io/status shop/till", ""},
		{replicas, "delete pods shop/till", "essential"},
		{replicas, "create pods policy/guard", "serves"},
		{replicas, "create pods policy/till", ""},
		{replicas, "create pods shop/guard", ""},
		{nil, "create pods policy/guard", ""},
	} {
		a, got := request(tt.who, tt.request), ""
		switch {
		case exempt(a):
			got = "exempt"
		case essential(a):
			got = "essential"
		case serves(a, guardService):
			got = "serves"
		}
		if got != tt.want {
			t.Errorf("%s by %v is %q; want %q", tt.request, tt.who, got, tt.want)
		}
	}
	if serves(request(replicas, "create pods policy/guard"), &corev1.Service{ObjectMeta: guardService.ObjectMeta}) {
		t.Error("a Service without a selector selects a pod")
	}
}

func TestRefuserOf(t *testing.T) {
	for text, want := range map[string]Refuser{
		`Internal error occurred: failed calling webhook "a.example.com": failed to call webhook`:           {Webhook, "a.example.com", true},
		`admission webhook "a.example.com" denied the request: failed calling webhook "secret"`:             {Webhook, "a.example.com", false},
		`nodes "x" is forbidden: ValidatingAdmissionPolicy 'freeze' with binding 'b' denied request: no`:    {ValidatingPolicy, "freeze", false},
		`nodes "x" is forbidden: policy 'label' with binding 'b' denied request: no`:                        {MutatingPolicy, "label", false},
		`secrets "x" is forbidden: exceeded quota: small, requested: count/secrets=1`:                       {Quota, "small", false},
		`secrets "x" is forbidden: status unknown for quota: small, resources: count/secrets`:               {Quota, "small", false},
		`secrets "x" is forbidden: User "y" cannot create resource "secrets" in API group "" in namespace `: {},
	} {
		if got, found := RefuserOf(errors.New(text)); got != want || found != (want.Name != "") {
			t.Errorf("RefuserOf(%s) = %v, %t; want %v", text, got, found, want)
		}
	}
}

// guardOf returns a Guard in a cluster with these objects.
func guardOf(t *testing.T, objects ...runtime.Object) *Guard {
	g, shared := &Guard{}, informers.NewSharedInformerFactory(fake.NewClientset(objects...), 0)
	g.Watch(shared)
	shared.Start(t.Context().Done())
	shared.WaitForCacheSync(t.Context().Done())
	t.Cleanup(shared.Shutdown)
	return g
}

// webhookFor returns the configuration of a webhook that has the name of its Service in the namespace policy.
func webhookFor(resource, name string, policy registrationv1.FailurePolicyType) runtime.Object {
	all := []string{"*"}
	return &registrationv1.ValidatingWebhookConfiguration{ObjectMeta: metav1.ObjectMeta{Name: name}, Webhooks: []registrationv1.ValidatingWebhook{{
		Name: "a.example", FailurePolicy: &policy,
		Rules: []registrationv1.RuleWithOperations{{
			Operations: []registrationv1.OperationType{registrationv1.Create},
			Rule:       registrationv1.Rule{APIGroups: all, APIVersions: all, Resources: []string{resource}},
		}},
		ClientConfig: registrationv1.WebhookClientConfig{Service: &registrationv1.ServiceReference{Namespace: "policy", Name: name}},
	}}}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestPassOver(t *testing.T) {
	answers := func(status int) roundTripper {
		return func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader("its own answer"))}, nil
		}
	}
	hangs := func(r *http.Request) (*http.Response, error) { <-r.Context().Done(); return nil, r.Context().Err() }
	operator := guardService.DeepCopy()
	operator.Name, operator.Spec.Selector["app"] = "operator", "operator"
	cluster := []runtime.Object{guardService, operator, webhookFor("pods", "guard", registrationv1.Fail), webhookFor("tills", "operator", registrationv1.Fail)}
	const admitted = `"response":{"uid":"7","allowed":true`
	status, own := request(kubelet, "update nodes/status /till"), request(replicas, "create pods policy/guard")
	for _, tt := range []struct {
		name, service string
		request       admission.Attributes
		webhook       roundTripper
		want          string
	}{
		{"essential, answered", "guard", status, answers(200), "its own answer"},
		{"essential, a proxy's error", "guard", status, answers(503), admitted},
		{"essential, no answer", "", status, hangs, admitted},
		{"own pod, answered", "guard", own, answers(200), "its own answer"},
		{"own pod, no answer", "guard", own, hangs, admitted},
		{"pod of another webhook for pods", "other", own, hangs, admitted},
		{"pod of another webhook for pods, answered", "other", own, answers(200), "its own answer"},
		{"pod of a webhook for something else", "other", request(replicas, "create pods policy/operator"), hangs, "deadline exceeded"},
		{"other pod", "guard", request(replicas, "create pods policy/till"), hangs, "deadline exceeded"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), requestKey{}, tt.request), 10*time.Second)
			defer cancel()
			r, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://guard.invalid", strings.NewReader(`{"request":{"uid":"7"}}`))
			if err != nil {
				t.Fatal(err)
			}
			response, err := passOver{tt.webhook, guardOf(t, cluster...), types.NamespacedName{Namespace: "policy", Name: tt.service}}.RoundTrip(r)
			var got []byte
			if err == nil {
				got, err = io.ReadAll(response.Body)
			}
			if err != nil {
				got = []byte(err.Error())
			}
			if !strings.Contains(string(got), tt.want) {
				t.Errorf("%s: %s; want %s", tt.name, got, tt.want)
			}
		})
	}
}

func TestProblems(t *testing.T) {
	cluster := func(policy registrationv1.FailurePolicyType, ready bool) []runtime.Object {
		return []runtime.Object{webhookFor("pods", "guard", policy), guardService, &discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: "policy", Name: "x", Labels: map[string]string{discoveryv1.LabelServiceName: "guard"}},
			Endpoints:  []discoveryv1.Endpoint{{Conditions: discoveryv1.EndpointConditions{Ready: &ready}}},
		}}
	}
	const (
		silent, denied = `failed calling webhook "a.example": hunter2`, `admission webhook "a.example" denied the request: hunter2`
		remove         = "`kubectl delete validatingwebhookconfiguration guard`"
	)
	working := cluster(registrationv1.Fail, true)
	for _, tt := range []struct {
		name    string
		objects []runtime.Object
		who     user.Info
		err     string
		code    problem.Code
		remedy  string
		lasts   bool
	}{
		{name: "it works", objects: working},
		{name: "no pod", objects: cluster(registrationv1.Fail, false), code: problem.WebhookUnavailable, remedy: remove, lasts: true},
		{name: "no Service", objects: working[:1], code: problem.WebhookUnavailable, remedy: remove, lasts: true},
		{name: "no pod, but it fails open", objects: cluster(registrationv1.Ignore, false)},
		{name: "wrong certificate", objects: working, who: admin, err: silent, code: problem.WebhookUnavailable, remedy: remove},
		{name: "deleted since", who: admin, err: silent},
		{name: "it denies a person", objects: working, who: admin, err: denied},
		{name: "it denies a kubelet", objects: working, who: kubelet, err: denied, code: problem.AdmissionDenied, remedy: remove},
		{name: "policy", who: kubelet, err: "ValidatingAdmissionPolicy 'freeze' hunter2", code: problem.AdmissionDenied,
			remedy: "`kubectl delete validatingadmissionpolicy freeze`"},
		{name: "Cairn's policy", who: kubelet, err: "ValidatingAdmissionPolicy 'cairn-pods-outlive-shutdown' denied"},
		{name: "quota", who: kubelet, err: "is forbidden: exceeded quota: small, hunter2", code: problem.AdmissionDenied,
			remedy: "`kubectl delete resourcequota small -n shop`"},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, board := guardOf(t, tt.objects...), &problem.Board{}
			g.note(request(tt.who, "update pods/status shop/till"), errors.New(tt.err))
			go g.Report(t.Context(), board)
			synctest.Wait()
			got := board.List()
			if want := slices.DeleteFunc([]problem.Code{tt.code}, func(c problem.Code) bool { return c == "" }); !slices.Equal(got.Codes(), want) {
				t.Fatalf("%s: %v; want %v", tt.name, got, want)
			}
			if len(got) > 0 && (!strings.Contains(got[0].Remedy, tt.remedy) || strings.Contains(got[0].String(), "hunter2")) {
				t.Errorf("%s: %v; want the remedy %s, and no message", tt.name, got[0], tt.remedy)
			}
			time.Sleep(time.Hour)
			if lasts := len(board.List()) > 0; lasts != tt.lasts {
				t.Errorf("%s: it lasts: %t; want %t", tt.name, lasts, tt.lasts)
			}
		})
	}
}
