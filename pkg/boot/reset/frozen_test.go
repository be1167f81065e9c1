package reset

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenRequest(t *testing.T) {
	const sample = "data/2.0/reset.json"
	root := t.TempDir()
	frozen.Place(t, sample, root, "var/lib/cairn/reset")
	kept, erased := frozen.Place(t, sample, root, "var/lib/cairn/config.yaml"), frozen.Place(t, sample, root, "var/lib/cairn/other")
	if err := Run(root, t.Logf); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(kept); err != nil {
		t.Errorf("the request keeps the config file, but: %v", err)
	}
	if _, err := os.Stat(erased); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat(%s) = %v; want it erased", erased, err)
	}
	frozen.Same(t, sample, Request{KeepConfig: true})
}
