package recreate

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenJournal(t *testing.T) {
	var journal corev1.Secret
	frozen.Decode(t, "data/2.0/recreate-secret.json", &journal)
	client := fake.NewClientset(&journal)
	if err := Resume(t.Context(), client); err != nil {
		t.Fatal(err)
	}
	got, err := client.CoreV1().Pods("shop").Get(t.Context(), "till", metav1.GetOptions{})
	if err != nil || got.Spec.NodeName != "n13" {
		t.Errorf("after Resume the pod is %v, %v; want it on n13", got, err)
	}
}
