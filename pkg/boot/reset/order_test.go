package reset

import (
	"strings"
	"testing"
)

func TestOrder(t *testing.T) {
	const removed = "All data of till will be removed permanently."
	keep := Request{KeepConfig: true}
	for _, tt := range []struct {
		order     Order
		encrypted bool
		want      string // the beginning of the error, or of the last line
	}{
		{Order{}, false, removed},
		{Order{}, true, "It will be unlocked as its seed says"},
		{Order{Request: keep}, true, removed},
		{Order{Retire: true}, true, "Its keys will be destroyed"},
		{Order{Retire: true}, false, "this machine is not encrypted"},
		{Order{Request: keep, Retire: true}, true, ErrContradiction.Error()},
	} {
		lines := tt.order.Describe("till", tt.encrypted)
		got := lines[len(lines)-1]
		if err := tt.order.Check(tt.encrypted); err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tt.want) || lines[0] != removed {
			t.Errorf("%+v, encrypted %v: %q after %q; want %q", tt.order, tt.encrypted, got, lines[0], tt.want)
		}
	}
}
