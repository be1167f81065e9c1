package cluster

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenFiles(t *testing.T) {
	const former = 0x2dc171858c3155be
	if got := readSample[loss](t, "data/2.0/loss.json"); got.Former != former || !got.Until.After(got.Since) {
		t.Errorf("the loss = %+v; want some minutes of the member %x", got, uint64(former))
	}
	if got, want := readSample[restoring](t, "data/2.0/restoring.json"), (restoring{Former: former, Revision: 475}); got != want {
		t.Errorf("the begun restore = %+v; want %+v", got, want)
	}
	if got := readSample[restored](t, "data/2.0/restored.json"); got.Revision != 475 {
		t.Errorf("the finished restore = %+v; want revision 475", got)
	}
}

func readSample[T any](t *testing.T, sample string) T {
	t.Helper()
	v, err := readJSONFile[T](frozen.Place(t, sample, t.TempDir(), "file.json"))
	if err != nil {
		t.Fatal(err)
	}
	frozen.Same(t, sample, v)
	return v
}
