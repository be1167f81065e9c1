package peer

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenBook(t *testing.T) {
	const sample = "book/1.0/addresses.json"
	got, err := ReadBook(frozen.Place(t, sample, t.TempDir(), "addresses.json"))
	if err != nil || len(got) != 1 || got[0].ID != 0x2dc171858c3155be || !got[0].Witness {
		t.Errorf("ReadBook = %+v, %v; want the witness 2dc171858c3155be", got, err)
	}
	frozen.Same(t, sample, bookFile{bookVersion, got})
}

func TestFrozenBookWithQuota(t *testing.T) {
	const sample = "book/1.1/addresses.json"
	got, err := ReadBook(frozen.Place(t, sample, t.TempDir(), "addresses.json"))
	if err != nil || len(got) != 1 || got[0].Quota != 64<<20 {
		t.Errorf("ReadBook = %+v, %v; want a member with a quota of 64 MiB", got, err)
	}
	frozen.Same(t, sample, bookFile{bookVersion, got})
}
