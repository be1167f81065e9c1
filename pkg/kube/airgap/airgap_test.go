package airgap

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cairn-os/cairn/pkg/problem"
)

// memory is a runtime's image store.
type memory struct {
	images   map[string]bool // whether they are pinned
	unpacked []digest.Digest
	surveyed int // layers
	imported int // archives, also those that failed
	broken   bool
}

func (m *memory) Import(_ context.Context, r io.Reader) ([]string, error) {
	if m.imported++; m.broken {
		return nil, errors.New("input/output error")
	}
	archive := tar.NewReader(r)
	for h := (&tar.Header{}); h.Name != "manifest.json"; {
		var err error
		if h, err = archive.Next(); err != nil {
			return nil, err
		}
	}
	var manifests []struct{ RepoTags []string }
	if err := json.NewDecoder(archive).Decode(&manifests); err != nil {
		return nil, err
	}
	for _, name := range manifests[0].RepoTags {
		m.images[name] = false
	}
	return manifests[0].RepoTags, nil
}

func (m *memory) NameByDigest(_ context.Context, name string) (string, error) {
	if _, there := m.images[name]; !there {
		return "", errors.New("not found")
	}
	alias := strings.Replace(name, ":", "@", 1)
	m.images[alias] = false
	return alias, nil
}

func (m *memory) Pin(_ context.Context, name string, keep bool) (bool, error) {
	_, there := m.images[name]
	if there {
		m.images[name] = keep
	}
	return there, nil
}

func (m *memory) Unpacked(_ context.Context, chain digest.Digest) bool {
	m.surveyed++
	return slices.Contains(m.unpacked, chain)
}

// machine has a directory of archives and a disk of 1 GiB.
type machine struct {
	*testing.T
	*memory
	importer *Importer
	disk     Disk
}

func newMachine(t *testing.T) *machine {
	all := Space{1 << 30, 65536}
	m := &machine{T: t, memory: &memory{images: map[string]bool{}}, disk: Disk{all, all}}
	m.importer = &Importer{
		Images: m.memory, Disk: func() (Disk, error) { return m.disk, nil }, Dirs: []string{t.TempDir(), "/missing"},
		State: filepath.Join(t.TempDir(), "state.json"), Log: slog.New(slog.DiscardHandler),
	}
	return m
}

func (m *machine) path(name string) string { return filepath.Join(m.importer.Dirs[0], name) }

func (m *machine) write(name string, data []byte) {
	m.Helper()
	// Reproducible files have one time: content must count.
	if err := errors.Join(os.WriteFile(m.path(name), data, 0o644), os.Chtimes(m.path(name), time.Unix(0, 0), time.Unix(0, 0))); err != nil {
		m.Fatal(err)
	}
}

// run wants a number of imports, and problems as "CODE FILE".
func (m *machine) run(wantImports int, want ...string) {
	m.Helper()
	m.imported, m.surveyed = 0, 0
	var got []string
	for _, p := range m.importer.Run(m.Context()) {
		got = append(got, fmt.Sprint(p.Code, " ", filepath.Base(p.Object)))
	}
	if m.imported != wantImports || !slices.Equal(got, want) {
		m.Errorf("Run() = %q after %d imports; want %q after %d", got, m.imported, want, wantImports)
	}
}

func named(names string) []byte {
	return saved(strings.Fields(names), here, tarOf("bin/app", names))
}

func TestNamesByDigest(t *testing.T) {
	m := newMachine(t)
	m.write("till.tar", named("till:1"))
	m.run(1)
	if !m.images["till@1"] {
		t.Errorf("after an import, pinned are %v; want till@1", m.images)
	}

	earlier := m.importer.load()
	earlier[m.path("till.tar")] = record{earlier[m.path("till.tar")].Mark, []string{"till:1"}}
	if err := m.importer.save(earlier); err != nil {
		t.Fatal(err)
	}
	delete(m.images, "till@1")
	m.run(0)
	if !m.images["till@1"] {
		t.Errorf("after an upgrade, pinned are %v; want till@1", m.images)
	}

	m.write("till.tar", named("till:2"))
	m.run(1)
	if m.images["till@1"] || !m.images["till@2"] {
		t.Errorf("with a new archive, pinned are %v; want till@2 in the place of till@1", m.images)
	}
}

func TestNameOf(t *testing.T) {
	sum := digest.FromString("").String()
	for _, tt := range []struct{ containerds, standard, want string }{
		{"docker.io/library/nginx:1", "1", "docker.io/library/nginx:1"},
		{"example.com/till:1@" + sum, "", "example.com/till@" + sum},
		{"", "shop/till:1", "docker.io/shop/till:1"},
		{"", "localhost/till", "localhost/till:latest"},
		{"", "latest", ""},
		{"", "", ""},
	} {
		target := oci.Descriptor{Annotations: map[string]string{images.AnnotationImageName: tt.containerds, oci.AnnotationRefName: tt.standard}}
		if got := nameOf(target); got != tt.want {
			t.Errorf("nameOf(%v) = %q; want %q", target.Annotations, got, tt.want)
		}
	}
}

func TestImporter(t *testing.T) {
	m := newMachine(t)
	m.run(0)
	m.write("one.tar", named("x:1"))
	m.write("two.tar.gz", named("y:1 y:2"))
	m.write("THREE.TAR", named("z:1"))
	m.write("._one.tar", []byte("of macOS"))
	m.run(3)
	m.run(0)
	m.write("one.tar", named("x:2")) // same size, same time
	m.run(1)
	delete(m.images, "y:2") // the kubelet made room
	m.run(1)
	if err := os.WriteFile(m.importer.State, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	m.run(3)
	if err := os.Remove(m.path("one.tar")); err != nil {
		t.Fatal(err)
	}
	m.run(0)
	if m.images["x:2"] || !m.images["y:1"] {
		t.Errorf("pinned are %v; want all but those whose archive is gone", m.images)
	}
	m.write("one.tar", named("x:2"))
	m.write("app.zip", named("n:1"))
	m.write("empty.tar", nil)
	m.run(1, string(problem.ImageArchiveIgnored)+" app.zip", string(problem.ImageArchiveInvalid)+" empty.tar")
	if !m.images["x:2"] {
		t.Error("an image that was imported again is not pinned")
	}
}

func TestHalfCopyKeepsTheLastVersion(t *testing.T) {
	m := newMachine(t)
	m.write("till.tar", named("till:1"))
	m.run(1)
	m.write("till.tar", named("till:2")[:1000])
	m.run(0, string(problem.ImageArchiveInvalid)+" till.tar")
	if !m.images["till:1"] {
		t.Error("the image of the last version is not pinned")
	}
	m.write("till.tar", named("till:2"))
	m.run(1)
	if m.images["till:1"] || !m.images["till:2"] {
		t.Errorf("pinned are %v; want till:2", m.images)
	}
}

func TestArchiveWaitsForRoom(t *testing.T) {
	archive := saved([]string{"till:1"}, here, gzipped(tarOf("data", string(bytes.Repeat([]byte{0}, 20<<20)))))
	for name, free := range map[string]Space{"bytes": {110 << 20, 65536}, "inodes": {1 << 30, 3000}} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.disk.Free = free
			m.write("large.tar", archive)
			m.write("pause.tar", named("pause:1"))
			want := string(problem.ImageArchiveTooLarge) + " large.tar"
			m.run(1, want)
			if m.run(0, want); m.surveyed > 0 {
				t.Error("the archive was read again, although nothing has changed")
			}
			m.disk.Free = m.disk.Size
			m.run(1)
		})
	}
}

func TestFailedImportBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(t)
		m.broken = true
		m.write("till.tar", named("till:1"))
		want := string(problem.ImageImportFailed) + " till.tar"
		for _, minutes := range []time.Duration{1, 4, 16, 64, 256, 1024, 1440, 1440} {
			m.run(1, want)
			time.Sleep(minutes*time.Minute - time.Second)
			m.run(0, want)
			time.Sleep(time.Second)
		}
		m.run(1, want)
		m.broken = false
		m.write("till.tar", named("till:2"))
		m.run(1)
	})
}

func TestMarkOfLargeFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "large.tar")
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := f.Truncate(digestLimit + 1); err != nil {
		t.Fatal(err)
	}
	before, err := markOf(f)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, time.Unix(5, 0), time.Unix(5, 0)); err != nil {
		t.Fatal(err)
	}
	if after, err := markOf(f); err != nil || after == before {
		t.Errorf("mark stays %q after a change of time, %v", after, err)
	}
}
