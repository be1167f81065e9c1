package initctl

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

func TestRunningStoreUsers(t *testing.T) {
	for _, tt := range []struct {
		processes  string
		startStore bool
		want       string
	}{
		{"store=ready control=ready node=ready", false, "control store"},
		{"store=backoff control=starting", false, "control store"},
		{"store=ready control=stopped", true, "store"},
		{"store=stopped control=ready", false, "control"},
		{"store=stopped control=ready", true, "control store"},
		{"store=ready", false, "store"},
		{"control=ready node=ready", true, "this machine has no store"},
	} {
		var st status.Status
		for p := range strings.FieldsSeq(tt.processes) {
			name, state, _ := strings.Cut(p, "=")
			st.Processes = append(st.Processes, status.Process{Name: name, State: state})
		}
		names, err := runningStoreUsers(st, tt.startStore)
		got := strings.Join(names, " ")
		if err != nil {
			got, _, _ = strings.Cut(err.Error(), ":")
		}
		if got != tt.want {
			t.Errorf("runningStoreUsers(%s, %v) = %q; want %q", tt.processes, tt.startStore, got, tt.want)
		}
	}
}
