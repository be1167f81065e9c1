package serverkey

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenValue(t *testing.T) {
	key, err := Load(frozen.Place(t, "data/2.0/encryption.yaml", t.TempDir(), "encryption.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	got, err := key.Decrypt("cairn-token-config", frozen.Read(t, "data/2.0/encrypted"))
	if want := "correct-horse-battery"; err != nil || string(got) != want {
		t.Errorf("Decrypt = %q, %v; want %q", got, err, want)
	}
}
