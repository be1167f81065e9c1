package backup

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
)

// forged returns a backup without encryption. entries are names and contents in turn.
func forged(t testing.TB, entries ...string) []byte {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for i := 0; i < len(entries); i += 2 {
		must(t, Source{}.writeFile(w, entries[i], []byte(entries[i+1])))
	}
	must(t, w.Close())
	return compress(t, archive.Bytes())
}

// listing returns a header whose list has an entry n times.
func listing(list, entry string, n int) string {
	return fmt.Sprintf(`{"format":1,"node":"a",%q:[%s%s]}`, list, strings.Repeat(entry+",", n-1), entry)
}

func TestOpenRefusesWithLittleMemory(t *testing.T) {
	header := listing("warnings", `""`, 1)
	for name, entries := range map[string][]string{
		"5 million volumes":  {headerEntry, listing("volumes", "{}", 5_000_000)},
		"a million volumes":  {headerEntry, listing("volumes", "{}", 1_000_000)},
		"a million members":  {headerEntry, listing("members", "{}", 1_000_000)},
		"a million warnings": {headerEntry, listing("warnings", `""`, 1_000_000)},
		"a list twice":       {headerEntry, strings.TrimSuffix(listing("volumes", "{}", 1_000_000), "}") + `,"volumes":[]}`},
		"a large key":        {headerEntry, header, encryptionEntry, strings.Repeat("- a\n", 1<<20)},
		"a large config":     {headerEntry, header, configEntry, strings.Repeat("#", maxHeader+1)},
	} {
		file := forged(t, entries...)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Open(bytes.NewReader(file), nil)
		runtime.ReadMemStats(&after)
		if took := (after.TotalAlloc - before.TotalAlloc) >> 20; !errors.Is(err, ErrNotBackup) || took > 64 {
			t.Errorf("%s: Open() = %v with %d MiB; want ErrNotBackup with at most 64", name, err, took)
		}
	}
}

func TestWriteAndOpenHaveOneLimit(t *testing.T) {
	to, ids := newKey(t)
	s := Source{Header: Header{Node: "till-1"}, Volumes: oneFile("volumes/a/b")}
	for i := range maxListed {
		name := fmt.Sprintf("pvc-%036d", i)
		s.Header.Volumes = append(s.Header.Volumes, Volume{name, "shop", "sales", "/var/lib/cairn/storage/" + name + "_shop_sales", 1 << 40})
	}
	_, err := Open(bytes.NewReader(written(t, to, s)), ids)
	must(t, err)
	s.Header.Volumes = append(s.Header.Volumes, s.Header.Volumes[0])
	if _, err := Write(t.Context(), io.Discard, to, s); err == nil {
		t.Error("Write() makes a backup that Open refuses")
	}
}

func TestSnapshotLargerThanAnnounced(t *testing.T) {
	dir := t.TempDir()
	file := forged(t, headerEntry, `{"format":1,"node":"a","store_bytes":1}`, StoreEntry, "more")
	if _, err := verify(t, file, nil, dir); !errors.Is(err, ErrDamaged) {
		t.Errorf("Unpack() = %v; want ErrDamaged", err)
	}
}

func BenchmarkOpen(b *testing.B) {
	for _, n := range []int{500_000, 5_000_000} {
		file := forged(b, headerEntry, listing("volumes", "{}", n))
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_, _ = Open(bytes.NewReader(file), nil) // it is refused
			}
		})
	}
}
