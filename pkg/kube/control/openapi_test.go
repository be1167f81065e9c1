package control

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// testSchemas uses the copies of the schema that are built on demand.
func testSchemas(t *testing.T, client kubernetes.Interface) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	document, err := client.Discovery().RESTClient().Get().AbsPath("/openapi/v2").SetHeader("Accept", "application/json").DoRaw(ctx)
	for _, want := range []string{`"io.k8s.api.apps.v1.Deployment":`, `"/api/v1/pods":`, `v1.CustomResourceDefinition":`, `"BearerToken"`} {
		if !strings.Contains(string(document), want) {
			t.Errorf("/openapi/v2 lacks %s; error: %v", want, err)
		}
	}
	if strings.Contains(string(document), `_v2":`) {
		t.Error("/openapi/v2 has a definition twice, the second one renamed to ..._v2")
	}
	groups, err := client.Discovery().OpenAPIV3().Paths()
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"apis/apps/v1": `"io.k8s.api.apps.v1.Deployment":`, "apis/apiextensions.k8s.io/v1": `v1.CustomResourceDefinition":`,
		"apis/apiregistration.k8s.io/v1": `v1.APIService":`,
	} {
		if groups[path] == nil {
			t.Fatalf("/openapi/v3 does not list %s", path)
		}
		if document, err := groups[path].Schema("application/json"); !strings.Contains(string(document), want) {
			t.Errorf("/openapi/v3/%s lacks %s; error: %v", path, want, err)
		}
	}
	const policy = `{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: typo}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], resources: [deployments], operations: [CREATE]}]},
  validations: [{expression: object.spec.replcas > 1}]}}`
	var last string
	if retry.Poll(ctx, 200*time.Millisecond, func(ctx context.Context) bool {
		p, err := client.AdmissionregistrationV1().ValidatingAdmissionPolicies().Patch(ctx, "typo", types.ApplyPatchType, []byte(policy),
			metav1.PatchOptions{FieldManager: "test"})
		last = fmt.Sprint(p.Status.TypeChecking, err)
		return strings.Contains(last, "undefined field 'replcas'")
	}) != nil {
		t.Errorf("the policy's status: %s; want a warning of the wrong field", last)
	}
}
