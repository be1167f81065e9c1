package imagecache

import (
	"encoding/json"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenOffer(t *testing.T) {
	const sample = "images/1.0/offer.json"
	var sent offer
	must(t, json.Unmarshal(frozen.Read(t, sample), &sent))
	store := newShop(t).a.Store
	must(t, store.put(t.Context(), "shop.test/till:1", sent))
	got, _ := store.cached(t.Context(), "shop.test/till:1")
	if got.Size != 856 || got.Resolved.Year() != 2027 {
		t.Errorf("cached = %+v; want an index of 856 bytes from 2027", got)
	}
	frozen.Same(t, sample, got)
}
