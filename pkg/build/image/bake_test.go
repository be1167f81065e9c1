package image

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/cairn-os/cairn/hack/ctrexport"
	"github.com/cairn-os/cairn/pkg/build/target"
)

func TestBaked(t *testing.T) {
	save := func(ref name.Reference, arch string) string {
		path := filepath.Join(t.TempDir(), "app.tar")
		image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: arch})
		if err == nil {
			err = tarball.WriteToFile(path, ref, image)
		}
		if err != nil {
			t.Fatal(err)
		}
		return path
	}
	tag := name.MustParseReference("shop/till:1")
	if files, err := (Options{Target: target.AMD64, Bake: []string{save(tag, "amd64"), save(tag, "amd64")}}).baked(); err != nil || len(files) != 2 {
		t.Errorf("two files of one name: %v, %v", files, err)
	}
	exported := filepath.Join(t.TempDir(), "exported.tar")
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: "amd64"})
	if err != nil {
		t.Fatal(err)
	}
	data, _ := ctrexport.Archive(t, "docker.io/shop/till:1", image, "386", "arm64")
	if err := os.WriteFile(exported, data, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := (Options{Target: target.AMD64, Bake: []string{exported}}).baked(); err != nil {
		t.Errorf("an image for three platforms, with the blobs of this one: %v", err)
	}
	if _, err := (Options{Target: target.ARM64, Bake: []string{exported}}).baked(); err == nil {
		t.Error("an image for three platforms, with the blobs of another one, is accepted")
	}
	for file, want := range map[string]string{
		save(tag, "arm64"): "shop/till:1 is for arm64",
		save(tag.Context().Digest("sha256:"+strings.Repeat("0", 64)), "amd64"): "has no name",
		"bake.go":  "invalid tar header",
		"none.tar": "no such file",
	} {
		if _, err := (Options{Target: target.AMD64, Bake: []string{file}}).baked(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v; want %q", file, err, want)
		}
	}
}
