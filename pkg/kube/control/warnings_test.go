package control

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestAWarningEndsOnlyItself(t *testing.T) {
	var said []string
	w := newWarnings(func(text string) { said = append(said, text) })
	clock, roles := w.about("clock"), w.about("roles")
	roles("")
	clock("wrong clock")
	roles("no roles")
	clock("")
	roles("")
	if diff := cmp.Diff([]string{"wrong clock", "no roles; wrong clock", "no roles", ""}, said); diff != "" {
		t.Errorf("status (-want +got):\n%s", diff)
	}
}
