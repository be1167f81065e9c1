package storage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenRequest(t *testing.T) {
	const sample = "data/2.0/create-claim.json"
	got, err := claimFor(&corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{"cairn-os.io/create-claim": string(frozen.Read(t, sample))}},
		Spec:       corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Namespace: "default", Name: "data"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if got.Labels["app"] != "till" {
		t.Errorf("claimFor = %+v; want the label app=till", got)
	}
	frozen.Same(t, sample, claimMetadata{got.Labels, got.Annotations})
}
