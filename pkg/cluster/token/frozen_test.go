package token

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

// TestFrozenToken checks that a token in somebody's config file still has the secret that the cluster derives.
func TestFrozenToken(t *testing.T) {
	sample := string(frozen.Read(t, "data/2.0/token"))
	want := Token{Pin: Pin([]byte("ca")), ID: "abcdef", Secret: Derive([]byte("key"), []byte("seed"))}
	if got, err := Parse(sample); err != nil || got != want || want.String() != sample {
		t.Errorf("Parse(%s) = %v, %v; want %v", sample, got, err, want)
	}
}
