package openapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/emicklei/go-restful/v3"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/fake"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/kube-openapi/pkg/common"
	"k8s.io/kube-openapi/pkg/handler3"
	"k8s.io/kube-openapi/pkg/validation/spec"
)

const tills = "apis/shop.example/v1"

// till returns a CRD with one field.
func till(resourceVersion, field string) *apiextensionsv1.CustomResourceDefinition {
	schema := &apiextensionsv1.JSONSchemaProps{Type: "object", Properties: map[string]apiextensionsv1.JSONSchemaProps{field: {Type: "string"}}}
	return &apiextensionsv1.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: "tills.shop.example", ResourceVersion: resourceVersion},
		Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group: "shop.example", Names: apiextensionsv1.CustomResourceDefinitionNames{Kind: "Till", ListKind: "TillList", Plural: "tills"},
			Versions: []apiextensionsv1.CustomResourceDefinitionVersion{
				{Name: "v1", Served: true, Schema: &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: schema}}, {Name: "v0"},
			},
		},
		Status: apiextensionsv1.CustomResourceDefinitionStatus{
			Conditions: []apiextensionsv1.CustomResourceDefinitionCondition{{Type: apiextensionsv1.Established, Status: apiextensionsv1.ConditionTrue}},
		},
	}
}

// api is a server with one built-in group, one CRD and one APIService.
type api struct {
	*server
	t      *testing.T
	client *fake.Clientset
}

func newAPI(t *testing.T) api {
	service := new(restful.WebService).Path("/apis/apps/v1")
	service.Route(service.GET("/deployments").Operation("list").To(func(*restful.Request, *restful.Response) {}))
	definitions := func(common.ReferenceCallback) map[string]common.OpenAPIDefinition { return nil }
	aggregator := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case pathV3:
			fmt.Fprint(w, `{"paths": {"apis/metrics/v1": {"serverRelativeURL": "/openapi/v3/apis/metrics/v1"}}}`)
		case pathV2:
			fmt.Fprint(w, `{"paths": {"/apis/metrics/v1/nodes": {}}}`)
		default:
			fmt.Fprint(w, "from the aggregator")
		}
	})
	client := fake.NewSimpleClientset(till("1", "drawer"))
	h := Handler(t.Context(), Options{
		Routes: func() []*restful.Container { return []*restful.Container{restful.NewContainer().Add(service)} },
		V2:     &common.Config{Info: &spec.Info{}, GetDefinitions: definitions}, V3: &common.OpenAPIV3Config{Info: &spec.Info{}, GetDefinitions: definitions},
		Client: client, Log: slog.New(slog.DiscardHandler),
	}, aggregator)
	return api{h.(*server), t, client}
}

func (a api) get(url string) *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	a.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, url, nil))
	return answer
}

// urls returns the index of version 3.
func (a api) urls() map[string]string {
	var index handler3.OpenAPIV3Discovery
	if err := json.Unmarshal(a.get(pathV3).Body.Bytes(), &index); err != nil {
		a.t.Fatal(err)
	}
	urls := map[string]string{}
	for path, entry := range index.Paths {
		urls[path] = entry.ServerRelativeURL
	}
	return urls
}

func (a api) has(url string, wants ...string) {
	a.t.Helper()
	answer := a.get(url)
	for _, want := range wants {
		if !strings.Contains(answer.Body.String(), want) {
			a.t.Errorf("GET %s = %d %.200s; want %s in it", url, answer.Code, answer.Body, want)
		}
	}
}

func (a api) inMemory() bool {
	synctest.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.built != nil
}

func TestDocumentsFollowCRDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t)
		before := a.urls()
		if len(before) != 3 {
			t.Errorf("the index has %v; want the built-in group, the served version of the CRD and the APIService", before)
		}
		a.has(before["apis/apps/v1"], `"/apis/apps/v1/deployments"`)
		a.has(before["apis/metrics/v1"], "from the aggregator")
		a.has(before[tills], `"drawer"`)
		a.has(pathV2, `"/apis/apps/v1/deployments"`, `"drawer"`, `"/apis/metrics/v1/nodes"`)

		crds := a.client.ApiextensionsV1().CustomResourceDefinitions()
		if _, err := crds.Update(t.Context(), till("2", "scanner"), metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		after := a.urls()
		if after[tills] == before[tills] || after["apis/apps/v1"] != before["apis/apps/v1"] {
			t.Errorf("the index is %v after %v; want another hash for the changed CRD alone", after, before)
		}
		a.has(after[tills], `"scanner"`)
		a.has(pathV2, `"scanner"`)
		for url, want := range map[string]string{after[tills]: "public, immutable", before[tills]: "", pathV3 + "/" + tills: ""} {
			if got := a.get(url).Header().Get("Cache-Control"); got != want {
				t.Errorf("GET %s: Cache-Control is %q; want %q", url, got, want)
			}
		}
		if got := a.get(before[tills]).Header().Get("Location"); got != after[tills] {
			t.Errorf("GET %s redirects to %q; want %s", before[tills], got, after[tills])
		}

		if err := crds.Delete(t.Context(), "tills.shop.example", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if a.urls()[tills] != "" || strings.Contains(a.get(pathV2).Body.String(), "scanner") {
			t.Error("a deleted CRD is still published")
		}
	})
}

// TestDocumentsAreDropped asks for the index all the time, as the API server's own MutatingAdmissionPolicy does.
func TestDocumentsAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t)
		pass := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Second) {
				a.urls()
			}
		}
		url := a.urls()[tills]
		if a.inMemory() {
			t.Error("the index built documents")
		}
		for range 3 {
			a.has(url, `"drawer"`)
			pass(keepFor * 3 / 4)
			if !a.inMemory() {
				t.Error("documents in use were dropped")
			}
		}
		a.drop() // as a timer does that fires during a long build
		if !a.inMemory() {
			t.Error("documents were dropped right after their build")
		}
		pass(keepFor / 2)
		if a.inMemory() {
			t.Error("unused documents are still in memory")
		}
		a.has(url, `"drawer"`)
	})
}

// TestFailureIsNotKept matters because a client would cache a document that lacks a CRD for ever.
func TestFailureIsNotKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI(t)
		broken := true
		a.client.PrependReactor("get", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
			return broken, nil, errors.New("no quorum")
		})
		url := a.urls()[tills]
		if answer := a.get(url); answer.Code != http.StatusServiceUnavailable || !strings.Contains(answer.Body.String(), "no quorum") {
			t.Errorf("GET %s = %d %s; want 503 with the reason", url, answer.Code, answer.Body)
		}
		broken = false
		a.has(url, `"drawer"`)
	})
}
