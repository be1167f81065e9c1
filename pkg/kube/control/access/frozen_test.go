package access

import (
	"encoding/json"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenRecord(t *testing.T) {
	const sample = "data/2.0/kubeconfig.json"
	got := decode(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "cairn-kubeconfig-0123456789"}, Data: map[string][]byte{"kubeconfig.json": frozen.Read(t, sample)},
	})
	if got.ID != "0123456789" || got.User != "alice" || got.Revoked.Year() != 2027 {
		t.Errorf("decode = %+v; want the kubeconfig of alice, revoked in 2027", got.Kubeconfig)
	}
	frozen.Same(t, sample, json.RawMessage(got.encode().Data[recordKey]))
}

func TestFrozenAdoptedRecord(t *testing.T) {
	got := decode(&corev1.Secret{Data: map[string][]byte{"kubeconfig.json": frozen.Read(t, "data/2.6/kubeconfig-adopted.json")}})
	if !got.Adopted || !got.Revoked.IsZero() {
		t.Errorf("decode = %+v; want a valid one that was adopted", got.Kubeconfig)
	}
}
