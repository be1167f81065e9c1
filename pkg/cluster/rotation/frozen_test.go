package rotation

import (
	"encoding/json"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenState(t *testing.T) {
	const sample = "rotation/1.0/state.json"
	got, err := parse(&corev1.Secret{Type: "cairn-os.io/rotation", Data: map[string][]byte{"state.json": frozen.Read(t, sample)}})
	if err != nil {
		t.Fatal(err)
	}
	if got.Stage != sign || got.By != "a" || got.Agreed.IsZero() {
		t.Errorf("parse = stage %s by %s, agreed at %v; want sign by a, agreed", got.Stage, got.By, got.Agreed)
	}
	secret, err := got.fill(nil)
	if err != nil {
		t.Fatal(err)
	}
	frozen.Same(t, sample, json.RawMessage(secret.Data[stateKey])) // 0.1.0 refuses any other field
}
