package chunk

import (
	"bytes"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenLists(t *testing.T) {
	x := Index{Chunks: []Ref{{ID: ID{1}, Size: 65536}, {ID: ID{2}, Size: 131072}}}
	sample := frozen.Read(t, "release/1.0/root.sizes")
	sizes, err := DecodeSizes(sample, x)
	if err != nil || !slices.Equal(sizes, Sizes{300, 70000}) {
		t.Errorf("DecodeSizes = %v, %v; want 300 and 70000", sizes, err)
	}
	if got, err := sizes.Encode(); err != nil || !bytes.Equal(got, sample) {
		t.Errorf("Sizes.Encode = %q, %v; want %q", got, err, sample)
	}

	sample = frozen.Read(t, "release/1.0/root.deltas")
	want := Deltas{Base: Base{Version: "0.1.0", SHA256: [32]byte{1, 2, 3}}, List: []Delta{{Chunk: 1, Offset: 4096, Length: 65536, Size: 200}}}
	deltas, err := DecodeDeltas(sample, x)
	if d := cmp.Diff(want, deltas); err != nil || d != "" {
		t.Errorf("DecodeDeltas: %v\n%s", err, d)
	}
	if got, err := want.Encode(); err != nil || !bytes.Equal(got, sample) {
		t.Errorf("Deltas.Encode = %q, %v; want %q", got, err, sample)
	}
}
