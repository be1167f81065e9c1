package dhcp

import (
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenLease(t *testing.T) {
	const sample = "data/2.0/lease.json"
	var got Lease
	frozen.Decode(t, sample, &got)
	if got.Address.String() != "192.0.2.7/24" || got.Expire != time.Hour {
		t.Errorf("the lease = %+v; want 192.0.2.7/24 for an hour", got)
	}
	frozen.Same(t, sample, got)
}
