package revocation

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenList(t *testing.T) {
	const sample = "data/2.6/revocations.json"
	got := open(t, frozen.Place(t, sample, t.TempDir(), FileName)).Current(monday)
	if len(got) != 3 || got[0].User != "carl" || got[1].Kind != Token || len(got[2].Tokens) != 2 {
		t.Errorf("the list = %+v; want carl, a token, and a node with two tokens", got)
	}
	frozen.Same(t, sample, got)
}
