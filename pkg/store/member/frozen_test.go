package member

import (
	"path/filepath"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenIdentity(t *testing.T) {
	const sample = "data/2.0/identity.json"
	got, err := ReadIdentity(filepath.Dir(frozen.Place(t, sample, t.TempDir(), "identity.json")))
	if err != nil || got.ID != 0x2dc171858c3155be {
		t.Errorf("ReadIdentity = %+v, %v; want the member 2dc171858c3155be", got, err)
	}
	frozen.Same(t, sample, got)
}
