package airgap

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

const here = runtime.GOARCH

// tarOf returns an archive of files, given as names and contents in turn.
func tarOf(files ...string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for file := range slices.Chunk(files, 2) {
		_ = w.WriteHeader(&tar.Header{Name: file[0], Size: int64(len(file[1]))}) // a buffer takes all
		_, _ = io.WriteString(w, file[1])
	}
	_ = w.Close()
	return b.Bytes()
}

func gzipped(data []byte) []byte {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = z.Write(data) // a buffer takes all
	_ = z.Close()
	return b.Bytes()
}

// saved returns what `docker save` makes of an image with one layer, which may be compressed.
func saved(names []string, architecture string, layer []byte) []byte {
	plain := layer
	if z, err := gzip.NewReader(bytes.NewReader(layer)); err == nil {
		plain, _ = io.ReadAll(z) // some tests damage it
	}
	manifest, _ := json.Marshal([]map[string]any{{"Config": "config.json", "RepoTags": names, "Layers": []string{"a/layer.tar"}}})
	config := fmt.Sprintf(`{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":[%q]}}`, architecture, digest.FromBytes(plain))
	return tarOf("a/VERSION", "1.0", "a/layer.tar", string(layer), "config.json", config, "manifest.json", string(manifest))
}

func TestNeed(t *testing.T) {
	const mib, block = 1 << 20, 4096
	layer := tarOf("bin/app", strings.Repeat("a", mib), "etc/empty", "")
	plain, packed := saved(nil, here, layer), saved(nil, here, gzipped(layer))
	flipped := gzipped(layer)
	flipped[len(flipped)-6] ^= 1
	for _, tt := range []struct {
		name     string
		archive  []byte
		unpacked []digest.Digest
		want     Space
		err      error
	}{
		{name: "plain", archive: plain, want: Space{2*mib + 5*block, 6}},
		{name: "compressed", archive: gzipped(plain), want: Space{2*mib + 5*block, 6}},
		{name: "a compressed layer", archive: packed, want: Space{mib + 5*block, 6}},
		{name: "a layer that is there", archive: packed, unpacked: []digest.Digest{digest.FromBytes(layer)}, want: Space{4 * block, 4}},
		{name: "larger than the disk", archive: saved(nil, here, gzipped(tarOf("a", strings.Repeat("a", 9*mib)))), err: errBeyondDisk},
		{name: "another platform", archive: saved(nil, "s390x", layer), err: errPlatform},
		{name: "empty", err: errNoImage},
		{name: "docker export", archive: layer, err: errNoImage},
		{name: "a web page", archive: bytes.Repeat([]byte("<html>"), 200), err: errDamaged},
		{name: "a damaged layer", archive: saved(nil, here, flipped), err: errDamaged},
		{name: "cut in a layer", archive: plain[:mib/2], err: errCut},
		{name: "cut before its manifest", archive: plain[:len(plain)-4*512], err: errCut},
		{name: "compressed and cut", archive: gzipped(plain)[:700], err: errCut},
	} {
		got, err := need(t.Context(), &memory{unpacked: tt.unpacked}, bytes.NewReader(tt.archive), 8*mib)
		if got != tt.want || !errors.Is(err, tt.err) {
			t.Errorf("%s: need() = %v, %v; want %v, %v", tt.name, got, err, tt.want, tt.err)
		}
	}
}

func BenchmarkNeed(b *testing.B) {
	for _, mib := range []int{20, 200} {
		archive := saved(nil, here, tarOf("a", strings.Repeat("a", mib<<20)))
		b.Run(fmt.Sprint(mib, "MiB"), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := need(b.Context(), &memory{}, bytes.NewReader(archive), 1<<30); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
