package deploy

import (
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenAddon(t *testing.T) {
	const sample = "addons/1.0/addon.json"
	var stored map[string]any
	frozen.Decode(t, sample, &stored)
	var got state
	err := runtime.DefaultUnstructuredConverter.FromUnstructured(stored, &got)
	if err != nil || got.Status.State != stateFailed || got.Status.Objects[0].Name != "data" {
		t.Errorf("the Addon = %+v, %v; want a failed one that owns the claim data", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenSummary(t *testing.T) {
	var addon unstructured.Unstructured
	frozen.Decode(t, "data/2.5/addon.json", &addon.Object)
	var got state
	if err := got.read(&addon); err != nil || got.Status.Summary != "Secret a: stringData.pin must be text: put it in quotes" {
		t.Errorf("the Addon = %+v, %v; want the summary of its error", got, err)
	}
}
