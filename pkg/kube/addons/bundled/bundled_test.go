package bundled

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/fleet/bundle/bundletest"
	"github.com/cairn-os/cairn/pkg/fleet/site"
	"github.com/cairn-os/cairn/pkg/kube/addons/deploy"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shop is a server's cairnd and its control plane on a real API server. The test plays the hub and the machines.
type shop struct {
	t        *testing.T
	client   kubernetes.Interface
	dynamic  dynamic.Interface
	bundles  *site.Bundles
	control  *Controller
	standing fleet.Standing
	now      time.Time
}

// push plays the hub, and returns whether the site has asked for the parts.
func (s *shop) push(signer string, serial int64, files bundle.Files) bool {
	name, signed := fmt.Sprint(signer, serial), bundletest.Sign(s.t, signer, serial, files)
	s.standing.Order.Bundle = fleet.Task{Target: name}
	return s.offer(name, signed.Only()) == fleet.StatusSendParts && s.offer(name, signed) == http.StatusOK
}

func (s *shop) offer(name string, signed bundle.Signed) int {
	body, _ := json.Marshal(signed)
	w := httptest.NewRecorder()
	s.bundles.ServeHTTP(w, httptest.NewRequest(http.MethodPut, fleet.BundlePath+"?name="+name, bytes.NewReader(body)))
	return w.Code
}

func (s *shop) secret(name string) (*corev1.Secret, error) {
	return s.client.CoreV1().Secrets(bundle.Namespace).Get(s.t.Context(), name, metav1.GetOptions{})
}

// is lets both take some steps, and checks the site's answer.
func (s *shop) is(phase fleet.Phase, message string) {
	s.t.Helper()
	var got fleet.Progress
	for range 4 {
		var err error
		got, err = s.bundles.Follow(s.t.Context(), s.standing)
		must(s.t, err)
		if secret, err := s.secret(bundle.AgentsSecret); err == nil {
			_, _ = s.control.pass(s.t.Context(), secret, s.now) // it waits while the servers try a newer bundle
		}
	}
	if got.Phase != phase || !strings.Contains(got.Message, message) {
		s.t.Fatalf("the site answers %+v; want %s with %q", got, phase, message)
	}
}

// says writes the outcome of a machine's trial.
func (s *shop) says(node string, phase fleet.Phase) {
	secret, err := s.secret(bundle.ServersSecret)
	must(s.t, err)
	e, err := bundle.EditionIn(secret.Data)
	must(s.t, err)
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: %q}}}`, bundle.OutcomeAnnotation, bundle.Outcome(e.Revision(), phase, "why"))
	_, err = s.client.CoreV1().Nodes().Patch(s.t.Context(), node, types.MergePatchType, patch, metav1.PatchOptions{})
	must(s.t, err)
}

func (s *shop) sells(want string) {
	s.t.Helper()
	got, err := s.client.CoreV1().ConfigMaps("default").Get(s.t.Context(), "prices", metav1.GetOptions{})
	if apierrors.IsNotFound(err) && want == "" {
		return
	}
	if err != nil || got.Data["roll"] != want {
		s.t.Fatalf("the prices are %v, %v; want %q", got.Data, err, want)
	}
}

func prices(roll string) string {
	return "{apiVersion: v1, kind: ConfigMap, metadata: {name: prices}, data: {roll: " + roll + "}}"
}

func newShop(t *testing.T, api *apiservertest.Server) *shop {
	admin := api.Config(apiservertest.Admin)
	web, err := rest.HTTPClientFor(admin)
	server, urlErr := url.Parse(admin.Host)
	must(t, errors.Join(err, urlErr))
	s := &shop{t: t, client: api.Client(t, apiservertest.Admin), dynamic: dynamic.NewForConfigOrDie(admin), now: time.Now()}
	s.standing = fleet.Standing{Name: "shop-1", Labels: map[string]string{"roll": "40"}}
	s.bundles = &site.Bundles{
		Admin: func() (kubeclient.Client, error) { return kubeclient.Client{HTTP: web, Server: server}, nil },
		Fleet: config.Fleet{Signers: []string{bundletest.Line("ci")}},
	}
	applier, err := deploy.New(t.Context(), s.client, s.dynamic)
	must(t, err)
	s.control = &Controller{Client: s.client, Applier: applier, Log: slog.New(slog.DiscardHandler)}
	for name, ready := range map[string]corev1.ConditionStatus{"server": "True", "till": "True", "spare": "Unknown"} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: "Ready", Status: ready}}}}
		if name == "server" {
			n.Labels = map[string]string{"node-role.kubernetes.io/control-plane": ""}
		}
		_, err := s.client.CoreV1().Nodes().Create(t.Context(), n, metav1.CreateOptions{})
		must(t, err)
	}
	return s
}

func TestBundleInAShop(t *testing.T) {
	api := apiservertest.Start(t, apiservertest.User{Name: "thief", Groups: []string{"system:nodes"}})
	s := newShop(t, api)

	t.Log("servers come first, and the manifests wait for their config")
	first := bundle.Files{"manifests/prices.yaml": prices("%{LABEL:roll}%"), "config/all.yaml": "cairn: {ntp_servers: [a]}"}
	s.push("ci", 10, first)
	s.is(fleet.PhaseApplying, "server: not begun")
	s.says("server", fleet.PhaseFailed)
	s.is(fleet.PhaseFailed, "server: why")
	s.sells("")
	s.standing.Order.Bundle.Attempt++
	s.is(fleet.PhaseApplying, "server: not begun")
	s.says("server", fleet.PhaseDone)
	s.standing.Order.Bundle.Hold = true // too late
	s.is(fleet.PhaseApplying, "till: not begun")
	s.says("till", fleet.PhaseDone)
	s.is(fleet.PhaseDone, "are off, and follow when they are back: spare")
	s.sells("40")
	if s.push("ci", 10, first) {
		t.Error("the site downloads a bundle that it has")
	}
	secrets := api.Client(t, "thief").CoreV1().Secrets(bundle.Namespace)
	for name, allowed := range map[string]bool{bundle.AgentsSecret: true, bundle.ServersSecret: false, bundle.WholeSecret: false} {
		if got, err := secrets.Get(t.Context(), name, metav1.GetOptions{}); (err == nil) != allowed || got.Data["manifests"] != nil {
			t.Errorf("a till reads %s: %v; want %v, and no manifests", name, err, allowed)
		}
	}

	t.Log("a label fills a value, and the same files can be pushed again")
	onlyPrices := bundle.Files{"manifests/prices.yaml": prices("%{LABEL:roll}%")}
	s.push("ci", 11, onlyPrices)
	s.is(fleet.PhaseDone, "")
	s.standing.Labels["roll"] = "45"
	s.is(fleet.PhaseDone, "")
	s.sells("45")
	s.push("ci", 12, onlyPrices)
	s.is(fleet.PhaseDone, "")

	testHostileHub(t, s)
	testManifests(t, s)
}

// testHostileHub: the hub can neither write a bundle, nor go back to an older one, nor do more with a label than fill a word.
func testHostileHub(t *testing.T, s *shop) {
	free := bundle.Files{"manifests/prices.yaml": prices("'0'")}
	if s.push("hub", 99, free) {
		t.Error("the site downloads the bundle of a stranger")
	}
	s.is(fleet.PhaseFailed, "not in cairn.fleet.signers")
	s.offer("hub99", bundletest.Sign(t, "hub", 99, free))
	s.is(fleet.PhaseFailed, "not in cairn.fleet.signers")
	s.push("ci", 11, free)
	s.offer("ci11", bundletest.Sign(t, "ci", 11, free))
	s.is(fleet.PhaseRefused, "a newer bundle")
	signed := bundletest.Sign(t, "ci", 13, bundle.Files{"manifests/prices.yaml": prices("'50'")})
	s.standing.Order.Bundle.Target = "mixed"
	s.offer("mixed", signed.WithPartsOf(bundletest.Sign(t, "hub", 13, free)))
	s.is(fleet.PhasePreparing, "downloads")
	s.push("ci", 13, bundle.Files{"manifests/prices.yaml": prices("%{LABEL:roll}%")})
	s.standing.Labels["roll"] = "0}, kind: Secret, x: {"
	s.is(fleet.PhaseFailed, "not that of a label")
	s.bundles.Fleet.Allow = config.AllowView
	s.is(fleet.PhaseRefused, "view")
	s.bundles.Fleet.Allow = ""
	if code := s.offer("large", bundle.Signed{"manifests": make([]byte, bundle.MaxJSON)}); code != http.StatusBadRequest {
		t.Errorf("the site answers an oversized bundle with %d", code)
	}
	s.sells("45")
}

func testManifests(t *testing.T, s *shop) {
	s.push("ci", 20, bundle.Files{"manifests/scale.yaml": "{apiVersion: v1, kind: Scale, metadata: {name: a}}"})
	s.is(fleet.PhaseApplying, "manifests: addon bundle.scale")
	s.now = s.now.Add(patience)
	s.is(fleet.PhaseFailed, "manifests: addon bundle.scale")
	s.sells("45") // its file has left the bundle

	s.push("ci", 21, bundle.Files{"manifests/prices.yaml": "# none\n", "manifests/till.yaml": `{apiVersion: apps/v1, kind: Deployment, metadata: {name: till},
  spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: d}]}}}}`})
	s.is(fleet.PhaseApplying, "Deployment default/till is not ready")
	s.sells("")
	if found := deploy.Diagnose(t.Context(), s.dynamic); len(found) > 0 {
		t.Errorf("a file that has left the bundle still has the problems %v", found)
	}
	_, err := s.client.AppsV1().Deployments("default").Patch(t.Context(), "till", types.MergePatchType, []byte(`{"status": {"observedGeneration": 1,
		"replicas": 1, "updatedReplicas": 1, "readyReplicas": 1, "availableReplicas": 1, "conditions": [{"type": "Available", "status": "True"},
		{"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"}]}}`), metav1.PatchOptions{}, "status")
	must(t, err)
	s.is(fleet.PhaseDone, "")

	s.standing.Order.Bundle.Target = "pruned"
	s.offer("pruned", bundletest.SignHead(t, "ci", bundle.Head{Serial: 22, Prune: true}, bundle.Files{"manifests/prices.yaml": prices("'55'")}))
	s.is(fleet.PhaseApplying, "server: not begun")
	s.says("server", fleet.PhaseDone)
	s.says("till", fleet.PhaseDone)
	s.is(fleet.PhaseDone, "")
	s.sells("55")
	if till, err := s.client.AppsV1().Deployments("default").Get(t.Context(), "till", metav1.GetOptions{}); err == nil && till.DeletionTimestamp == nil {
		t.Error("a Deployment stays although its file is pruned")
	}
}
