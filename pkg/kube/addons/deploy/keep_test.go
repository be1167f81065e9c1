package deploy

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	fakediscovery "k8s.io/client-go/discovery/fake"
	fakedynamic "k8s.io/client-go/dynamic/fake"
	clienttesting "k8s.io/client-go/testing"
)

// testKinds are the kinds of the tests' API server.
var testKinds = map[string]struct {
	apiVersion string
	namespaced bool
}{
	"PersistentVolumeClaim": {"v1", true}, "PersistentVolume": {"v1", false}, "Namespace": {"v1", false}, "Secret": {"v1", true},
	"ConfigMap": {"v1", true}, "Pod": {"v1", true}, "StatefulSet": {"apps/v1", true}, "HelmChart": {"helm.cattle.io/v1", true},
	"Database": {"example.com/v1", true}, "Tenant": {"example.com/v1", false}, definitionKind: {"apiextensions.k8s.io/v1", false},
}

// thing returns an object from "KIND NAME", and YAML for more of its metadata and for its spec. Its UID is its name. If its kind has
// namespaces, it is in the namespace shop.
func thing(t *testing.T, kindAndName, metadata, spec string) *unstructured.Unstructured {
	t.Helper()
	kind, name, _ := strings.Cut(kindAndName, " ")
	all, err := parse(fmt.Appendf(nil, "apiVersion: %s\nkind: %s\nmetadata: {name: %s, %s}\nspec: {%s}", testKinds[kind].apiVersion, kind, name, metadata, spec))
	if err != nil {
		t.Fatal(err)
	}
	all[0].SetUID(types.UID(name))
	if testKinds[kind].namespaced {
		all[0].SetNamespace("shop")
	}
	return all[0]
}

func ownedBy(kindAndName string) string {
	kind, name, _ := strings.Cut(kindAndName, " ")
	return fmt.Sprintf("ownerReferences: [{apiVersion: %s, kind: %s, name: %s, uid: %[3]s, controller: true}]", testKinds[kind].apiVersion, kind, name)
}

// cluster returns a client of an API server that has the objects, and that fails all requests for the resource broken.
func cluster(all []*unstructured.Unstructured, broken string) *objects {
	discovery := &fakediscovery.FakeDiscovery{Fake: &clienttesting.Fake{}}
	versions, listKinds := map[string]*metav1.APIResourceList{}, map[schema.GroupVersionResource]string{}
	for kind, k := range testKinds {
		if versions[k.apiVersion] == nil {
			versions[k.apiVersion] = &metav1.APIResourceList{GroupVersion: k.apiVersion}
			discovery.Resources = append(discovery.Resources, versions[k.apiVersion])
		}
		list, plural := versions[k.apiVersion], strings.ToLower(kind)+"s"
		list.APIResources = append(list.APIResources, metav1.APIResource{Name: plural, Kind: kind, Namespaced: k.namespaced})
		listKinds[schema.FromAPIVersionAndKind(k.apiVersion, kind).GroupVersion().WithResource(plural)] = kind + "List"
	}
	var stored []runtime.Object
	for _, o := range all {
		stored = append(stored, o)
	}
	d := fakedynamic.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(), listKinds, stored...)
	d.PrependReactor("*", broken, func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, errors.New("no quorum") })
	return &objects{dynamic: d, discovery: discovery, kinds: map[[2]string]metav1.APIResource{}}
}

func TestWhyKeep(t *testing.T) {
	type all = []*unstructured.Unstructured
	o := func(kindAndName, metadata string) *unstructured.Unstructured {
		return thing(t, kindAndName, metadata, "")
	}
	const (
		claim, database, set = "PersistentVolumeClaim sales", "Database orders", "StatefulSet db"
		holdsClaim           = "deleting it also deletes the PersistentVolumeClaim shop/sales"
		optIn, optOut        = `annotations: {cairn-os.io/prune: "true"}`, `annotations: {cairn-os.io/prune: "false"}`
	)
	shop := o("Namespace shop", "")
	definition := thing(t, definitionKind+" databases.example.com", "", "versions: [{name: v0, storage: true}, {name: v1, served: true}]")
	for _, c := range []struct {
		name    string
		cluster all // the first one has left its manifest
		broken  string
		want    string // the beginning of the reason or error; "" if the object may be deleted
	}{
		{"claim", all{o(claim, "")}, "", "deleting it can delete the volume's data"},
		{"volume", all{o("PersistentVolume nfs", "")}, "", "deleting it can delete the volume's data"},
		{"chart", all{o("HelmChart app", "")}, "", "deleting it uninstalls"},
		{"ConfigMap beside a claim", all{o("ConfigMap a", ""), shop, o(claim, "")}, "", ""},

		{"claim that opts in", all{o(claim, optIn)}, "", ""},
		{"claim with another value", all{o(claim, "annotations: {cairn-os.io/prune: always}")}, "", "deleting it can"},
		{"Namespace that opts in", all{o("Namespace shop", optIn), o(claim, "")}, "", ""},
		{"Namespace whose claim opts in", all{shop, o(claim, optIn)}, "", holdsClaim},
		{"Secret that opts out", all{o("Secret key", optOut)}, "", "it has the annotation"},

		{"Namespace without data", all{shop, o("Secret key", "")}, "", ""},
		{"Namespace with a claim", all{shop, o(claim, "")}, "", holdsClaim},
		{"Namespace beside one with a claim", all{o("Namespace other", ""), shop, o(claim, "")}, "", ""},
		{"Namespace whose claim was deleted", all{shop, o(claim, `deletionTimestamp: "2026-01-01T00:00:00Z"`)}, "", ""},
		{"Namespace with a chart", all{shop, o("HelmChart app", "")}, "", "deleting it also deletes the HelmChart shop/app"},
		{"target of a chart", all{o("Namespace apps", ""), thing(t, "HelmChart app", "", "targetNamespace: apps")}, "", "deleting it also"},
		{"Namespace with a release", all{shop, o("Secret v1", "labels: {owner: helm, name: app}")}, "", "deleting it also deletes the Helm release shop/app"},
		{"Namespace with a release in ConfigMaps", all{shop, o("ConfigMap v1", "labels: {owner: helm, name: app}")}, "", "deleting it also"},

		{"StatefulSet that retains its claim", all{o(set, ""), o(claim, "")}, "", ""},
		{"owner of a claim", all{o(set, ""), o(claim, ownedBy(set))}, "", holdsClaim},
		{"owner of the owner", all{o(database, ""), o(set, ownedBy(database)), o(claim, ownedBy(set))}, "", holdsClaim},
		{"owner of the Namespace", all{o("Tenant north", ""), o("Namespace shop", ownedBy("Tenant north")), o(claim, "")}, "", holdsClaim},
		{"owner of a volume", all{o("Tenant north", ""), o("PersistentVolume nfs", ownedBy("Tenant north"))}, "", "deleting it also"},
		{"owner of a chart", all{o(database, ""), o("HelmChart app", ownedBy(database))}, "", "deleting it also"},
		{"owner by an old apiVersion", all{o(database, ""), o(claim, strings.Replace(ownedBy(database), "/v1", "/v0", 1))}, "", holdsClaim},
		{"owners in a circle", all{o(database, ownedBy(set)), o(set, ownedBy(database)), o(claim, ownedBy(set))}, "", holdsClaim},
		{"namesake of an owner", all{o(set, ""), o(claim, strings.Replace(ownedBy(set), "uid: db", "uid: old", 1))}, "", ""},
		{"pod that owns a claim", all{o("Pod till", ""), o(claim, ownedBy("Pod till"))}, "", holdsClaim},
		{"pod with an ephemeral volume", all{o("Pod till", ""), o("PersistentVolumeClaim till-tmp", ownedBy("Pod till"))}, "", ""},

		{"kind without objects", all{definition}, "", ""},
		{"kind with an object", all{definition, o(database, "")}, "", "deleting it also deletes the Database shop/orders"},
		{"kind that is not served", all{o(definitionKind+" databases.example.com", "")}, "", "deleting it also"},

		{"claims cannot be listed", all{shop}, "persistentvolumeclaims", "list persistentvolumeclaims: no quorum"},
		{"charts cannot be listed", all{shop}, "helmcharts", "list helmcharts: no quorum"},
		{"releases cannot be listed", all{shop}, "secrets", "list secrets: no quorum"},
		{"objects cannot be listed", all{definition}, "databases", "list databases.example.com: no quorum"},
		{"an owner cannot be read", all{o(database, ""), o(claim, ownedBy(set))}, "statefulsets", "get StatefulSet shop/db: no quorum"},
	} {
		t.Run(c.name, func(t *testing.T) {
			client := cluster(c.cluster, c.broken)
			for range 2 { // the second time with what it remembers
				got, err := client.whyKeep(t.Context(), c.cluster[0])
				if err != nil {
					got = err.Error()
				}
				if !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
					t.Errorf("whyKeep = %q; want %q", got, c.want)
				}
			}
		})
	}
}

func TestScaleProblem(t *testing.T) {
	const (
		claims  = "volumeClaimTemplates: [{metadata: {name: rows}}], "
		deletes = "persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}, "
	)
	for _, c := range []struct {
		name, now, next, metadata string
		refused                   bool
	}{
		{"down", claims + deletes + "replicas: 3", deletes + "replicas: 2", "", true},
		{"down to the default", claims + deletes + "replicas: 3", deletes, "", true},
		{"down with a new policy", claims + "replicas: 3", deletes + "replicas: 2", "", true},
		{"other ordinals", claims + deletes + "replicas: 3", deletes + "replicas: 3, ordinals: {start: 1}", "", true},
		{"same", claims + deletes + "replicas: 3", deletes + "replicas: 3", "", false},
		{"up", claims + deletes + "replicas: 3", deletes + "replicas: 4", "", false},
		{"down and retained", claims + deletes + "replicas: 3", "replicas: 2", "", false},
		{"down without claims", deletes + "replicas: 3", deletes + "replicas: 2", "", false},
		{"down and opted in", claims + deletes + "replicas: 3", deletes + "replicas: 2", `annotations: {cairn-os.io/prune: "true"}`, false},
	} {
		err := scaleProblem(thing(t, "StatefulSet db", "", c.now), thing(t, "StatefulSet db", c.metadata, c.next))
		if (err != nil) != c.refused {
			t.Errorf("%s: scaleProblem = %v; want refused = %v", c.name, err, c.refused)
		}
	}
}

func TestRendered(t *testing.T) {
	rendered, err := parseRendered(`---
# Source: nothing.yaml
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: sales, labels: {a: b, a: b}}}
---
{apiVersion: batch/v1, kind: Job, metadata: {generateName: hook-}}
---
kind: List
items:
- {apiVersion: example.com/v2, kind: Database, metadata: {name: orders, namespace: other}}
- {apiVersion: v1, kind: PersistentVolume, metadata: {name: nfs}}
`, "shop")
	if err != nil {
		t.Fatal(err)
	}
	want := map[reference]bool{
		{"v1", "PersistentVolumeClaim", "shop", "sales"}:    true,
		{"v1", "PersistentVolumeClaim", "default", "sales"}: false,
		{"v1", "PersistentVolumeClaim", "shop", "stock"}:    false,
		{"v1", "PersistentVolume", "", "nfs"}:               true,
		{"example.com/v1", "Database", "other", "orders"}:   true,
		{"example.org/v2", "Database", "other", "orders"}:   false,
	}
	got := map[reference]bool{}
	for r := range want {
		got[r] = namedBy(rendered).has(r)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("whether the chart has the object (-want +got):\n%s", diff)
	}
}
