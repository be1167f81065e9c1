package ping

import (
	"maps"
	"net/netip"
	"os"
	"testing"
	"time"
)

func TestLoopback(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root for a raw socket")
	}
	first, second := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("127.0.0.2")
	got, err := All(t.Context(), []netip.Addr{first, second}, time.Minute)
	if want := map[netip.Addr]bool{first: true, second: true}; err != nil || !maps.Equal(got, want) {
		t.Errorf("All = %v, %v; want %v", got, err, want)
	}
}
