package rollout

import (
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenUpgrade(t *testing.T) {
	const sample = "upgrades/1.0/upgrade.json"
	var stored unstructured.Unstructured
	frozen.Decode(t, sample, &stored)
	got, err := decode(&stored)
	if err != nil {
		t.Fatal(err)
	}
	if got.Spec.Channel != "stable" || got.Status.Nodes[0].Name != "till" {
		t.Errorf("decode = %+v; want the channel stable and the node till", got)
	}
	frozen.Same(t, sample, got)
}
