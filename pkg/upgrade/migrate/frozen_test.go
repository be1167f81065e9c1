package migrate

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenFormat(t *testing.T) {
	m := Machine{Root: t.TempDir()}
	frozen.Place(t, "data/2.1/format", m.Root, "var/lib/cairn/format")
	if got, err := m.Format(); err != nil || got != 2 {
		t.Errorf("Format = %v, %v; want 2", got, err)
	}
}
