package ingress

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/kube/addons/deploy"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// The definitions of the tests' file, in its order.
const firstKind, lastKind = "middlewares.traefik.io", "traefikservices.traefik.io"

func definitionOf(kind string) string {
	return fmt.Sprintf(`apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[1]ss.traefik.io}
spec:
  group: traefik.io
  scope: Namespaced
  names: {kind: %[2]s, plural: %[1]ss}
  versions: [{name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
`, strings.ToLower(kind), kind)
}

// fault fails the requests that it returns true for.
type fault func(*http.Request) bool

type faultyTransport struct {
	http.RoundTripper
	fails fault
}

func (f faultyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if f.fails(r) {
		return nil, errors.New("no quorum")
	}
	return f.RoundTripper.RoundTrip(r)
}

func noFault(*http.Request) bool { return false }

func refuseFirstKind(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, firstKind) }

// powerCut returns a fault that lets nothing through once the last definition is written.
func powerCut() fault {
	off := false
	return func(r *http.Request) bool {
		was := off
		off = off || r.Method == http.MethodPatch && strings.HasSuffix(r.URL.Path, lastKind)
		return was
	}
}

// startInstaller returns an installer as a server has it after its start.
func startInstaller(t *testing.T, api *apiservertest.Server, fails fault) *installer {
	t.Helper()
	config := api.Config(apiservertest.Admin)
	client := kubernetes.NewForConfigOrDie(config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return faultyTransport{next, fails} })
	d := dynamic.NewForConfigOrDie(config)
	applier, err := deploy.New(t.Context(), client, d)
	if err != nil {
		t.Fatal(err)
	}
	files := fstest.MapFS{traefikKinds + ".yaml": {Data: []byte(definitionOf("Middleware") + "---\n" + definitionOf("TraefikService"))}}
	return &installer{client: client, dynamic: d, applier: applier, files: files, applied: map[string]bool{}}
}

// TestOfferKinds has all cases, since a process can run only one API server.
func TestOfferKinds(t *testing.T) {
	api := apiservertest.Start(t)
	for name, test := range map[string]func(*testing.T, *apiservertest.Server){
		"it is finished after a failure":      func(t *testing.T, api *apiservertest.Server) { testFinish(t, api, refuseFirstKind) },
		"it is finished after a power cut":    func(t *testing.T, api *apiservertest.Server) { testFinish(t, api, powerCut()) },
		"a failed one yields to the owner":    testYield,
		"deleted kinds return while it is on": testDeletedKinds,
	} {
		t.Run(name, func(t *testing.T) {
			removeKinds(t, startInstaller(t, api, noFault))
			test(t, api)
		})
	}
}

// removeKinds takes away what the last case has left.
func removeKinds(t *testing.T, in *installer) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := Remove(ctx, in.applier); err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{firstKind, lastKind} {
		if err := retry.Poll(ctx, 50*time.Millisecond, func(ctx context.Context) bool {
			return apierrors.IsNotFound(in.dynamic.Resource(definitions).Delete(ctx, kind, metav1.DeleteOptions{}))
		}); err != nil {
			t.Fatalf("delete %s: %v", kind, err)
		}
	}
}

// breakOffer lets offerKinds meet a fault. It writes the last definition all the same.
func breakOffer(t *testing.T, api *apiservertest.Server, fails fault) {
	t.Helper()
	if err := startInstaller(t, api, fails).offerKinds(t.Context(), false); err == nil {
		t.Fatal("offerKinds did not meet the fault")
	}
}

// expectOffer runs offerKinds, which must leave no trace of an earlier attempt.
func expectOffer(t *testing.T, in *installer) {
	t.Helper()
	if err := in.offerKinds(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	if unfinished, err := in.applier.Unfinished(t.Context(), deploy.BuiltIn(traefikKinds, nil)); unfinished || err != nil {
		t.Errorf("the Addon is unfinished: %v, %v", unfinished, err)
	}
	if found := deploy.Diagnose(t.Context(), in.dynamic); len(found.Of(problem.Error)) > 0 {
		t.Errorf("the status shows %+v", found)
	}
}

func testFinish(t *testing.T, api *apiservertest.Server, fails fault) {
	breakOffer(t, api, fails)
	in := startInstaller(t, api, noFault)
	expectOffer(t, in)
	if _, err := in.dynamic.Resource(definitions).Get(t.Context(), firstKind, metav1.GetOptions{}); err != nil {
		t.Error(err)
	}

	refuseWrites := func(r *http.Request) bool {
		return r.Method != http.MethodGet && strings.HasSuffix(r.URL.Path, ".traefik.io")
	}
	if err := startInstaller(t, api, refuseWrites).offerKinds(t.Context(), false); err != nil {
		t.Errorf("the next start writes again: %v", err)
	}
}

func testYield(t *testing.T, api *apiservertest.Server) {
	ctx := t.Context()
	breakOffer(t, api, refuseFirstKind)
	in := startInstaller(t, api, noFault)
	change, byHelm := []byte(`{"spec": {"names": {"singular": "owners"}}}`), metav1.PatchOptions{FieldManager: "helm"}
	if _, err := in.dynamic.Resource(definitions).Patch(ctx, lastKind, types.MergePatchType, change, byHelm); err != nil {
		t.Fatal(err)
	}
	expectOffer(t, in)
	if last, err := in.definition(ctx, traefikKinds); err != nil || last == nil || deploy.IsBuiltIn(last) {
		t.Errorf("the owner's definition is now %v, %v", last, err)
	}
	if _, err := in.dynamic.Resource(definitions).Get(ctx, firstKind, metav1.GetOptions{}); err == nil {
		t.Error("Cairn has added a definition to the owner's")
	}
}

// Without the kinds, Run would wait for ever for its caches of routes.
func testDeletedKinds(t *testing.T, api *apiservertest.Server) {
	in := startInstaller(t, api, noFault)
	if err := in.offerKinds(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	if last, err := in.definition(t.Context(), traefikKinds); last == nil {
		t.Errorf("the kinds are not defined: %v", err)
	}
}
