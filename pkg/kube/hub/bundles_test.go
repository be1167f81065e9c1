package hub

import (
	"encoding/base64"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/fleet/bundle/bundletest"
	"github.com/cairn-os/cairn/pkg/fleet/client"
)

// testBundle pushes the largest bundle twice. Only the site whose turn it is gets it.
func testBundle(t *testing.T, api *apiservertest.Server) {
	h, servers := startHub(t, api, time.Hour, time.Hour), map[string]*server{}
	for _, name := range []string{"first", "second"} {
		must(t, h.put(admin, "south", name, name))
		must(t, h.patch(admin, "south", name, `{"metadata": {"labels": {"test": "bundle", "ring": "`+name+`"}}}`))
		h.stores("south", name, fleet.NeverSeen, "")
		servers[name] = h.connect(name, hello("a", ""), linked)
		servers[name].report(healthy)
	}
	noise := make([]byte, bundle.MaxSize*3/4)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // it never fails
	c, at := h.clientOf(admin), fleet.Metadata{Namespace: fleet.Everywhere, Name: "bundle"}
	must(t, c.CheckClock(t.Context(), at.Namespace, time.Now()))
	if err := c.CheckClock(t.Context(), at.Namespace, time.Now().AddDate(1, 0, 0)); err == nil {
		t.Error("CheckClock accepts a clock that is a year ahead")
	}
	var r fleet.Rollout
	for serial := range int64(2) {
		signed := bundletest.Sign(t, "ci", serial, bundle.Files{"manifests/chart.yaml": base64.StdEncoding.EncodeToString(noise)})
		var err error
		r, err = c.Push(t.Context(), at, signed, client.Fields{
			"selector": fleet.Selector{MatchLabels: map[string]string{"test": "bundle"}},
			"waves":    []fleet.Wave{{Selector: &fleet.Selector{MatchLabels: map[string]string{"ring": "first"}}}, {Share: "100%"}},
		})
		must(t, err)
		servers["first"].isOrdered(fleet.Order{Bundle: fleet.Task{Target: r.Spec.Bundle}})
		eventually(t, "the site has the whole bundle", func() bool {
			got := servers["first"].bundle.Load()
			head, _ := signed.Head()
			return got != nil && got.Same(signed) && got.Whole(head)
		})
	}
	if servers["second"].isOrdered(fleet.Order{Bundle: fleet.Task{Target: r.Spec.Bundle, Hold: true}}); servers["second"].bundle.Load() != nil {
		t.Error("a site gets the bundle before its turn")
	}
	bundles := h.objects.Resource(bundleResource).Namespace(at.Namespace)
	has := func(want int) {
		if list, err := bundles.List(t.Context(), metav1.ListOptions{}); err != nil || len(list.Items) != want {
			t.Fatalf("the hub has %d bundles, %v; want %d", len(list.Items), err, want)
		}
	}
	has(1)
	_, err := bundles.Patch(t.Context(), r.Spec.Bundle, types.MergePatchType, []byte(`{"data": {"head": "AAAA"}}`), metav1.PatchOptions{})
	if err == nil || !strings.Contains(err.Error(), "cannot be changed") {
		t.Errorf("a change of a Bundle = %v; want a refusal", err)
	}
	must(t, c.RemoveRollout(t.Context(), at))
	has(0)
	for name := range servers {
		must(t, h.sitesOf(admin, "south").Delete(t.Context(), name, metav1.DeleteOptions{}))
	}
}
