package inspect

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// TestOverlap is k3s's issue 588: a laptop that shares its connection hands out addresses of 10.42.0.0/24.
func TestOverlap(t *testing.T) {
	i := New(Paths{Root: t.TempDir()})
	path := i.path(membership.Path)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	member := membership.Membership{Role: membership.Server, Node: "hub", Founded: true, Settings: membership.DefaultSettings()}
	if err := member.Save(path); err != nil {
		t.Fatal(err)
	}
	for prefix, want := range map[string]string{
		"10.42.0.7/24": "Unhealthy: the network 10.42.0.0/24 overlaps the cluster's 10.42.0.0/16",
		"10.43.9.7/24": "Unhealthy: the network 10.43.9.0/24 overlaps the cluster's 10.43.0.0/16",
		"10.44.0.7/24": "Healthy.",
	} {
		st := status.Status{Addresses: []status.Address{{Link: "eth0", Prefix: prefix}}}
		if got := i.Local(t.Context(), st).Verdict.String(); !strings.HasPrefix(got, want) {
			t.Errorf("with the address %s the verdict is %q; want %q", prefix, got, want)
		}
	}
}
