package generation

import (
	"testing"

	"github.com/cairn-os/cairn/pkg/config"
)

func TestHistory(t *testing.T) {
	with := func(number int, text string) Generation {
		return Generation{Number: number, Schema: 1, Sources: []config.Source{{Name: "f", Data: []byte(text)}}}
	}
	four := History{Schema: 1, All: []Generation{with(9, "hostname: c"), {Number: 7, Schema: 2}, with(5, "hostname: b"), with(4, "hostname: a")}}
	for number, want := range map[int]string{9: "unknown", 7: "cannot be read by this release", 5: "2 lines", 4: "1 settings"} {
		if got := four.Changes(number); got != want {
			t.Errorf("Changes(%d) = %q; want %q", number, got, want)
		}
	}
	for _, tt := range []struct {
		name                         string
		history                      History
		inUse, current, beforeNewest int
	}{
		{"an earlier one is in use", four, 5, 5, 7},
		{"the one in use is not known", four, 0, 9, 7},
		{"only one", History{All: four.All[:1]}, 9, 9, 9},
		{"all are damaged", History{}, 9, 0, 0},
	} {
		if current, before := tt.history.Current(tt.inUse), tt.history.BeforeNewest(); current != tt.current || before != tt.beforeNewest {
			t.Errorf("%s: Current = %d, BeforeNewest = %d; want %d, %d", tt.name, current, before, tt.current, tt.beforeNewest)
		}
	}
}
