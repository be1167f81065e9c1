package machines

import (
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenMachine(t *testing.T) {
	const sample = "machines/1.0/machine.json"
	var stored unstructured.Unstructured
	frozen.Decode(t, sample, &stored)
	var got machine
	err := runtime.DefaultUnstructuredConverter.FromUnstructured(stored.Object, &got)
	if err != nil || !got.Spec.Approved || got.Status.MAC != "52:54:00:12:34:56" {
		t.Errorf("the Machine = %+v, %v; want an approved one with its MAC address", got, err)
	}
	frozen.Same(t, sample, got)
}
