package membership

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenMembership(t *testing.T) {
	const sample = "data/2.0/membership.json"
	got, err := Load(frozen.Place(t, sample, t.TempDir(), Path))
	if err != nil || got.Role != Server || got.Servers[0] != "10.88.0.12:6443" {
		t.Errorf("Load = %+v, %v; want a server that joined 10.88.0.12", got, err)
	}
	frozen.Same(t, sample, got)
}
