package drivers

import (
	"bytes"
	"compress/gzip"
	"errors"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenCatalog(t *testing.T) {
	const sample = "release/1.0/drivers.json"
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if _, err := w.Write(frozen.Read(t, sample)); errors.Join(err, w.Close()) != nil {
		t.Fatal("cannot compress the sample")
	}
	got, err := DecodeCatalog(packed.Bytes(), digestOf(frozen.Read(t, sample)))
	if err != nil || !got.has("e1000e") || got.Omitted["amdgpu"] != "graphics" {
		t.Errorf("DecodeCatalog = %+v, %v; want e1000e, and amdgpu left out", got, err)
	}
	frozen.Same(t, sample, got)
}
