package deploy

import (
	"testing"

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
