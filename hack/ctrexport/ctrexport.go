// Package ctrexport makes image archives for tests with the exporter behind `ctr images export` and `docker save`.
package ctrexport

import (
	"bytes"
	"encoding/json"
	"io"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/plugins/content/local"
	"github.com/containerd/platforms"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// Archive returns what is exported after a pull of image, and the digest of its index. The index also names the absent architectures,
// of which a pull has left no blobs.
func Archive(t *testing.T, name string, image v1.Image, absent ...string) ([]byte, digest.Digest) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	store, err := local.NewStore(t.TempDir())
	check(err)
	put := func(data []byte, err error) oci.Descriptor {
		check(err)
		blob := oci.Descriptor{Digest: digest.FromBytes(data), Size: int64(len(data))}
		check(content.WriteBlob(t.Context(), store, blob.Digest.String(), bytes.NewReader(data), blob))
		return blob
	}
	layers, err := image.Layers()
	check(err)
	for _, layer := range layers {
		r, err := layer.Compressed()
		check(err)
		put(io.ReadAll(r))
		check(r.Close())
	}
	put(image.RawConfigFile())
	config, err := image.ConfigFile()
	check(err)
	kind, err := image.MediaType()
	check(err)
	manifest := put(image.RawManifest())
	manifest.MediaType, manifest.Platform = string(kind), &oci.Platform{OS: "linux", Architecture: config.Architecture}

	index := oci.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: oci.MediaTypeImageIndex, Manifests: []oci.Descriptor{manifest}}
	for _, architecture := range absent {
		other := manifest
		other.Digest, other.Platform = digest.FromString(architecture), &oci.Platform{OS: "linux", Architecture: architecture}
		index.Manifests = append(index.Manifests, other)
	}
	target := put(json.Marshal(index))
	target.MediaType = index.MediaType
	var out bytes.Buffer
	check(archive.Export(t.Context(), store, &out, archive.WithManifest(target, name), archive.WithPlatform(platforms.OnlyStrict(*manifest.Platform))))
	return out.Bytes(), target.Digest
}
