package addon

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

const object = `{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}}`

var documents = map[string]string{
	"# nothing\n---\n": "0 <nil>",
	"---\n" + object + "\n---\n# c\n---\n" + object:      "2 <nil>",
	"kind: List\nitems: [" + object + "," + object + "]": "2 <nil>",
	object + "\n---\nkind: Secret":                       "0 document 2: want an object",
	"kind: a\nkind: b":                                   "0 document 1: ",
	object + "\n---\na: b\nc: d: e":                      "0 document 2: error converting YAML to JSON: yaml: line 4",
	"items: [1]":                                         "0 document 1: want an object",
}

func TestParse(t *testing.T) {
	for text, want := range documents {
		if all, err := parse([]byte(text)); !strings.HasPrefix(fmt.Sprint(len(all), err), want) {
			t.Errorf("parse(%q) = %d objects, %v; want %s", text, len(all), err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for text := range documents {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		all, _ := parse(text)
		for _, o := range all {
			if o.DeepCopy().GetName() == "" { // the copy panics on values that JSON lacks
				t.Errorf("%q has an object without a name", text)
			}
		}
	})
}

func TestDirectory(t *testing.T) {
	dir, files := t.TempDir(), fstest.MapFS{"empty.yaml": {}}
	for _, name := range strings.Fields("My_Shop.yml cairn-dns.yaml a.json sub/a.yaml off.yaml off.yaml.skip .hidden.yaml notes.txt") {
		files[name] = &fstest.MapFile{Data: []byte(object)}
	}
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	failed := map[string]bool{}
	for _, m := range read(list(dir), nil) {
		failed[m.Name] = m.problem != nil
	}
	if diff := cmp.Diff(map[string]bool{"my-shop": false, "file-cairn-dns": false, "a": true}, failed); diff != "" {
		t.Errorf("manifests, and whether they fail (-want +got):\n%s", diff)
	}
}
