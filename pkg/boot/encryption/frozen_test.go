package encryption

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
)

func TestFrozenState(t *testing.T) {
	const sample = "data/2.0/encryption.json"
	got, err := Load(filepath.Dir(frozen.Place(t, sample, t.TempDir(), "state.json")))
	if err != nil {
		t.Fatal(err)
	}
	if got.RecoveryKey != "throwaway" || got.TPM.NextLoader.ID != "loader-2" {
		t.Errorf("Load = %+v; want its recovery key and the next loader", got)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenToken(t *testing.T) {
	var s State
	frozen.Decode(t, "data/2.0/encryption.json", &s)
	var got Token
	frozen.Decode(t, "boot/1.0/token.json", &got)
	if d := cmp.Diff(s.token(), got); d != "" {
		t.Errorf("the token is not that of the state:\n%s", d)
	}
	frozen.Same(t, "boot/1.0/token.json", json.RawMessage(s.token().encode()))
}

func TestFrozenMark(t *testing.T) {
	dir := t.TempDir()
	frozen.Place(t, "boot/1.0/encryption.env", dir, "cairn/encryption.env")
	want := Mark{Sealed: true, Stage: Formatting, Restarts: 1, Refusals: 2}
	if got := (Volume{System: bootloader.Dir{Path: dir}}).ReadMark(); got != want {
		t.Errorf("ReadMark = %+v; want %+v", got, want)
	}
}
