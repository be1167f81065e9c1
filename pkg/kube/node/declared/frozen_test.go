package declared

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenDeclarations(t *testing.T) {
	const of010 = "declared/1.0/annotation.json"
	want := Declaration{
		Labels:    map[string]string{"shop": "17"},
		Taints:    []corev1.Taint{{Key: "till", Value: "1", Effect: corev1.TaintEffectNoSchedule}},
		Addresses: []corev1.NodeAddress{{Type: corev1.NodeExternalIP, Address: "192.0.2.7"}},
	}
	for _, tt := range []struct{ sample, inherited string }{
		{"declared/532d9e2/annotation.json", ""}, // under a name that is unknown now
		{of010, "hostname: till\n"},
	} {
		want.Inherited = tt.inherited
		got, err := Parse(string(frozen.Read(t, tt.sample)))
		if d := cmp.Diff(want, got); err != nil || d != "" {
			t.Errorf("Parse(%s): %v\n%s", tt.sample, err, d)
		}
	}
	text, err := want.Text()
	if err != nil {
		t.Fatal(err)
	}
	frozen.Same(t, of010, json.RawMessage(text)) // 0.1.0 refuses any other field
}
