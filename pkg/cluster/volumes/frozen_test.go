package volumes

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenList(t *testing.T) {
	const sample = "data/2.0/volumes.json"
	got, err := Load(frozen.Place(t, sample, t.TempDir(), ListPath))
	if err != nil || got.Volumes[0].ClaimName() != "default/data" || !got.Volumes[0].MadeByProvisioner() {
		t.Errorf("Load = %+v, %v; want the volume of default/data", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenListOfOmissions(t *testing.T) {
	const sample = "data/2.6/volumes-left-out.json"
	got, err := Load(frozen.Place(t, sample, t.TempDir(), ListPath))
	if err != nil || got.OtherClaims[0] != "default/nfs" || got.HostPaths[0] != "/data/menu" {
		t.Errorf("Load = %+v, %v; want the claim default/nfs and the path /data/menu", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenClaim(t *testing.T) {
	const sample = "data/2.0/claim.json"
	dir := t.TempDir()
	if err := unix.Setxattr(dir, "trusted.cairn.claim", frozen.Read(t, sample), 0); err != nil {
		t.Skipf("needs root, and a file system with extended attributes: %v", err)
	}
	got, ok := ReadClaim(dir)
	if !ok || got.Name != "data" || !got.Retain {
		t.Errorf("ReadClaim = %+v, %v; want the claim data, whose volume is retained", got, ok)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenSupersededClaim(t *testing.T) {
	const sample = "data/2.7/claim-superseded.json"
	dir := smallDisk(t)
	must(t, unix.Setxattr(dir, "trusted.cairn.claim", frozen.Read(t, sample), 0))
	got, ok := ReadClaim(dir)
	if !ok || got.Recovery != "5f3a09c1" || !got.Superseded {
		t.Errorf("ReadClaim = %+v, %v; want a claim of the recovery 5f3a09c1 that is superseded", got, ok)
	}
	frozen.Same(t, sample, got)
}
