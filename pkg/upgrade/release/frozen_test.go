package release_test

import (
	"errors"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/cluster/versioned"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

func TestFrozenManifest(t *testing.T) {
	const sample = "release/1.0/manifest.json"
	got, err := release.DecodeManifest(frozen.Read(t, sample))
	if err != nil || got.Version != "0.1.0" || got.Image(release.RootImage).Data != 8192 {
		t.Errorf("DecodeManifest = %+v, %v; want 0.1.0 with its root", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenChannel(t *testing.T) {
	const sample = "release/1.0/channel.json"
	got, err := release.DecodeChannel(frozen.Read(t, sample))
	if want := (release.Channel{Version: "0.1.0", Floor: "0.0.9"}); err != nil || got != want {
		t.Errorf("DecodeChannel = %+v, %v; want %+v", got, err, want)
	}
	frozen.Same(t, sample, got)
}

func TestLaterFormat(t *testing.T) {
	if _, err := release.DecodeChannel([]byte(`{"format":2,"version":"9.0.0"}`)); !errors.Is(err, versioned.ErrLater) {
		t.Errorf("DecodeChannel = %v; want %v", err, versioned.ErrLater)
	}
}
