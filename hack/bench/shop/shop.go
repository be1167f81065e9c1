// Package shop makes up the CRDs and objects that a shop has after it installed cert-manager, Flux and the Prometheus operator.
//
// Each CRD has as many schemas, bytes of description and CEL rules as the real one. They were counted in cert-manager 1.21.3, the
// community's chart of Flux, and prometheus-operator 0.95.2. The numbers of objects are estimates for kube-prometheus-stack.
package shop

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// kind is the size of a CRD.
type kind struct {
	group, name string
	versions    int
	schemas     int // in each version: properties at all depths
	description int // bytes, in each version
	rules       int
	objects     int // how many the shop has
	objectBytes int
}

var kinds = []kind{
	{"acme", "Order", 1, 36, 5318, 0, 3, 2000}, {"acme", "Challenge", 1, 521, 88349, 0, 0, 0},
	{"certs", "ClusterIssuer", 1, 617, 104519, 1, 1, 500}, {"certs", "Issuer", 1, 617, 104433, 1, 1, 500},
	{"certs", "CertificateRequest", 1, 32, 5516, 0, 3, 5000}, {"certs", "Certificate", 1, 130, 21075, 0, 3, 1000},

	{"helm", "HelmRelease", 1, 228, 29467, 5, 5, 4000}, {"kustomize", "Kustomization", 1, 114, 14515, 2, 3, 6000},
	{"image", "ImageUpdateAutomation", 2, 67, 7227, 0, 0, 0}, {"image", "ImagePolicy", 2, 40, 4415, 2, 0, 0},
	{"image", "ImageRepository", 2, 45, 5130, 0, 0, 0}, {"notification", "Alert", 2, 30, 3000, 0, 1, 500},
	{"notification", "Provider", 2, 25, 3200, 1, 1, 500}, {"notification", "Receiver", 2, 33, 3700, 0, 0, 0},
	{"source", "Bucket", 1, 51, 6392, 7, 0, 0}, {"source", "ExternalArtifact", 1, 28, 3118, 0, 0, 0},
	{"source", "GitRepository", 1, 76, 8352, 1, 1, 1500}, {"source", "HelmChart", 1, 50, 5971, 1, 5, 1500},
	{"source", "HelmRepository", 1, 43, 6233, 0, 3, 1500}, {"source", "OCIRepository", 1, 60, 7549, 0, 0, 0},

	{"monitoring", "ThanosRuler", 1, 1505, 253976, 2, 0, 0}, {"monitoring", "PrometheusRule", 1, 40, 4751, 0, 35, 6000},
	{"monitoring", "ServiceMonitor", 1, 210, 28572, 0, 13, 1500}, {"monitoring", "AlertmanagerConfig", 1, 2017, 236926, 2, 0, 0},
	{"monitoring", "PrometheusAgent", 1, 1740, 302028, 16, 0, 0}, {"monitoring", "ScrapeConfig", 1, 2114, 244484, 1, 0, 0},
	{"monitoring", "Probe", 1, 211, 27087, 0, 0, 0}, {"monitoring", "Alertmanager", 1, 1558, 260982, 2, 1, 3000},
	{"monitoring", "Prometheus", 1, 2105, 351786, 5, 1, 5000}, {"monitoring", "PodMonitor", 1, 204, 27698, 0, 2, 1000},
}

// The other large objects: Grafana's dashboards, and Helm's records of five releases in two revisions.
const (
	dashboards, dashboardBytes = 28, 25_000
	records, recordBytes       = 10, 150_000
)

// Summary describes the manifests in a few words.
func Summary() string {
	objects := dashboards + records
	for _, k := range kinds {
		objects += k.objects
	}
	return fmt.Sprintf("%d CRDs and %d objects of the sizes of cert-manager, Flux and the Prometheus operator", len(kinds), objects)
}

// Manifests returns two streams of JSON objects, for kubectl apply: the CRDs, and the objects. They are the same at each call.
func Manifests() (crds, objects []byte, err error) {
	g := generator{rand.New(rand.NewPCG(1, 1))}
	var definitions, all []any
	for _, k := range kinds {
		definitions = append(definitions, g.crd(k))
		for i := range k.objects {
			all = append(all, object(k.fullGroup()+"/v1", k.name, fmt.Sprint("shop-", i), "spec", g.text(k.objectBytes)))
		}
	}
	for i := range dashboards {
		all = append(all, object("v1", "ConfigMap", fmt.Sprint("dashboard-", i), "data", g.text(dashboardBytes)))
	}
	for i := range records {
		all = append(all, object("v1", "Secret", fmt.Sprint("release-", i), "data", base64.StdEncoding.EncodeToString([]byte(g.text(recordBytes)))))
	}
	if crds, err = stream(definitions); err != nil {
		return nil, nil, err
	}
	objects, err = stream(all)
	return crds, objects, err
}

func stream(items []any) ([]byte, error) {
	var out bytes.Buffer
	for _, item := range items {
		if err := json.NewEncoder(&out).Encode(item); err != nil {
			return nil, err
		}
	}
	return out.Bytes(), nil
}

// object has text in its field part.field0.
func object(apiVersion, kind, name, part, text string) any {
	return map[string]any{"apiVersion": apiVersion, "kind": kind, "metadata": map[string]string{"name": name}, part: map[string]string{"field0": text}}
}

func (k kind) fullGroup() string { return k.group + ".shop.example" }

type generator struct{ random *rand.Rand }

func (g generator) crd(k kind) apiextensionsv1.CustomResourceDefinition {
	plural := strings.ToLower(k.name) + "s"
	crd := apiextensionsv1.CustomResourceDefinition{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apiextensions.k8s.io/v1", Kind: "CustomResourceDefinition"},
		ObjectMeta: metav1.ObjectMeta{Name: plural + "." + k.fullGroup()},
		Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group: k.fullGroup(), Scope: apiextensionsv1.NamespaceScoped, Names: apiextensionsv1.CustomResourceDefinitionNames{Kind: k.name, Plural: plural},
		},
	}
	for v := range k.versions {
		spec := g.schema(k.schemas-2, k.description/k.schemas)
		for i := range k.rules {
			spec.XValidations = append(spec.XValidations, apiextensionsv1.ValidationRule{Rule: fmt.Sprintf("!has(self.field0) || size(self.field0) > %d", i)})
		}
		root := apiextensionsv1.JSONSchemaProps{Type: "object", Properties: map[string]apiextensionsv1.JSONSchemaProps{"spec": spec, "status": {Type: "object"}}}
		crd.Spec.Versions = append(crd.Spec.Versions, apiextensionsv1.CustomResourceDefinitionVersion{
			Name: fmt.Sprint("v", v+1), Served: true, Storage: v == 0,
			Schema:       &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: &root},
			Subresources: &apiextensionsv1.CustomResourceSubresources{Status: &apiextensionsv1.CustomResourceSubresourceStatus{}},
		})
	}
	return crd
}

// schema returns a tree of n schemas, each with a description of so many bytes. An object has a string and up to five other fields.
func (g generator) schema(n, description int) apiextensionsv1.JSONSchemaProps {
	s := apiextensionsv1.JSONSchemaProps{Type: "string", Description: g.text(description)}
	if n == 1 {
		return s
	}
	s.Type, s.Properties = "object", map[string]apiextensionsv1.JSONSchemaProps{"field0": g.schema(1, description)}
	left := n - 2
	for fields := min(5, left); fields > 0; fields-- {
		s.Properties[fmt.Sprint("field", fields)] = g.schema(left/fields, description)
		left -= left / fields
	}
	return s
}

// text returns n bytes of random words.
func (g generator) text(n int) string {
	const letters = "eeettaaooiinnsshrdlcu    "
	b := make([]byte, n)
	for i := range b {
		b[i] = letters[g.random.IntN(len(letters))]
	}
	return string(b)
}
