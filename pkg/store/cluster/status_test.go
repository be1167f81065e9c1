package cluster

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// TestOnlyServerIsNotToldToRecover: on a slow machine, the only server is seen without a leader while it starts.
func TestOnlyServerIsNotToldToRecover(t *testing.T) {
	for _, tt := range []struct {
		members []storeapi.Member
		want    bool
	}{
		{[]storeapi.Member{{ID: 1}}, false},
		{[]storeapi.Member{{ID: 2}}, true},
		{[]storeapi.Member{{ID: 1}, {ID: 2}}, true},
	} {
		got := whyNoLeader(storeapi.Status{ID: 1, Members: tt.members})
		if strings.Contains(got, "store recover") != tt.want {
			t.Errorf("member 1 of %v says %q; want the advice to recover: %v", tt.members, got, tt.want)
		}
	}
}
