package podnet

import (
	"path/filepath"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenMemory(t *testing.T) {
	const sample = "data/2.0/pod-network.json"
	got, err := remembered(filepath.Dir(frozen.Place(t, sample, t.TempDir(), "pod-network.json")))
	if err != nil || got.Backend != "vxlan" || got.Shares[0].String() != "10.42.0.0/24" {
		t.Errorf("remembered = %+v, %v; want vxlan with the share 10.42.0.0/24", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenWireGuard(t *testing.T) {
	const sample = "data/2.0/wireguard.json"
	var got wireguardData
	frozen.Decode(t, sample, &got)
	if got.PublicKey == "" || got.Port != 51820 {
		t.Errorf("the annotation = %+v; want a key and the port 51820", got)
	}
	frozen.Same(t, sample, got)
}
