// Package frozen holds samples of all that Cairn stores or sends, as releases wrote it. The tests of each format's package open them.
//
// The package's own tests compare the names in the source (fields, keys, annotations, paths) with those recorded beside the samples.
// They read the source and link none of it. No flag rewrites a sample. "Changing a format" in CONTRIBUTING.md has the rules.
package frozen

import (
	"bytes"
	"embed"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

//go:embed samples
var samples embed.FS

// Read returns the sample FORMAT/REVISION/FILE. Write its name as one literal, so that TestSamplesAreOpened finds it.
func Read(t testing.TB, name string) []byte {
	t.Helper()
	data, err := samples.ReadFile("samples/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// Place copies a sample to the path that the elements make up, and returns that path. It creates the folders.
func Place(t testing.TB, name string, elements ...string) string {
	t.Helper()
	path := filepath.Join(elements...)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, Read(t, name), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// Decode reads a sample of JSON into v.
func Decode(t testing.TB, name string, v any) {
	t.Helper()
	if err := json.Unmarshal(Read(t, name), v); err != nil {
		t.Fatalf("sample %s: %v", name, err)
	}
}

// Same fails the test unless v, as JSON, equals the sample. If v was read from the sample, this shows two things: this release
// has lost nothing of it, and the release that wrote it can read what this one writes.
func Same(t testing.TB, name string, v any) {
	t.Helper()
	written, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(tree(t, Read(t, name)), tree(t, written)); d != "" {
		t.Errorf("this release writes sample %s differently (-sample +written):\n%s"+
			"Leave the sample as it is, and see \"Changing a format\" in CONTRIBUTING.md.", name, d)
	}
}

// tree decodes JSON, and keeps all digits of its numbers.
func tree(t testing.TB, data []byte) (v any) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		t.Fatal(err)
	}
	return v
}
