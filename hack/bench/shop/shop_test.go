package shop

import (
	"bytes"
	"encoding/json"
	"testing"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
)

func count(s apiextensionsv1.JSONSchemaProps) int {
	n := 1
	for _, p := range s.Properties {
		n += count(p)
	}
	return n
}

func TestSizes(t *testing.T) {
	crds, _, err := Manifests()
	if err != nil {
		t.Fatal(err)
	}
	decoder := json.NewDecoder(bytes.NewReader(crds))
	for _, k := range kinds {
		var crd apiextensionsv1.CustomResourceDefinition
		if err := decoder.Decode(&crd); err != nil {
			t.Fatalf("%s: %v", k.name, err)
		}
		if got := count(*crd.Spec.Versions[0].Schema.OpenAPIV3Schema); got != k.schemas {
			t.Errorf("%s has %d schemas; want %d", k.name, got, k.schemas)
		}
	}
	const realBytes = 3_130_000
	if len(crds) < realBytes*9/10 || len(crds) > realBytes*11/10 {
		t.Errorf("the CRDs have %d bytes; want about the %d of the real ones", len(crds), realBytes)
	}
}
