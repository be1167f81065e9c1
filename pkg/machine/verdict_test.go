package machine

import (
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

func TestBooting(t *testing.T) {
	for name, tt := range map[string]struct {
		st   status.Status
		want bool
	}{
		"on its way":    {status.Status{UptimeS: 60, Processes: []status.Process{{Name: "node", State: "starting"}}}, true},
		"has been here": {status.Status{UptimeS: 60, Timeline: []status.Mark{{Name: readyMark}}}, false},
		"crash loop":    {status.Status{UptimeS: 60, Processes: []status.Process{{Name: "node", Restarts: 2}}}, false},
		"too slow":      {status.Status{UptimeS: 301}, false},
	} {
		if got := booting(tt.st); got != tt.want {
			t.Errorf("%s: booting() = %v; want %v", name, got, tt.want)
		}
	}
}
