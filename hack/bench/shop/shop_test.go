package shop

import (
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
	var list apiextensionsv1.CustomResourceDefinitionList
	if err == nil {
		err = json.Unmarshal(crds, &list)
	}
	if err != nil || len(list.Items) != len(kinds) {
		t.Fatalf("Manifests() has %d CRDs, error %v; want %d", len(list.Items), err, len(kinds))
	}
	for i, k := range kinds {
		if got := count(*list.Items[i].Spec.Versions[0].Schema.OpenAPIV3Schema); got != k.schemas {
			t.Errorf("%s has %d schemas; want %d", k.name, got, k.schemas)
		}
	}
	const realBytes = 3_130_000
	if len(crds) < realBytes*9/10 || len(crds) > realBytes*11/10 {
		t.Errorf("the CRDs have %d bytes; want about the %d of the real ones", len(crds), realBytes)
	}
}
