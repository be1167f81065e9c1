package balancer

import (
	"slices"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenList(t *testing.T) {
	const sample = "data/2.0/servers.json"
	got, err := Kept(frozen.Place(t, sample, t.TempDir(), FileName))
	if err != nil || !slices.Equal(got, []string{"10.88.0.12:6443"}) {
		t.Errorf("Kept = %+v, %v; want 10.88.0.12:6443", got, err)
	}
	frozen.Same(t, sample, content{got})
}
