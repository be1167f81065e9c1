package deploy

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/problem"
)

const object = `{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}}`

const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\n"

var documents = map[string]string{
	"# nothing\n---\n": "0 <nil>",
	"---\n" + object + "\n---\n# c\n---\n" + object:           "2 <nil>",
	"kind: List\nitems: [" + object + "," + object + "]":      "2 <nil>",
	object + "\n---\nkind: Secret":                            "0 document 2: an object needs",
	"kind: a\nkind: b":                                        "0 document 1: the key kind is there twice",
	object + "\n---\na: b\nc: d: e":                           "0 document 2: error converting YAML to JSON: yaml: line 4",
	strings.ReplaceAll(secret+"---\n"+secret, "\n", "\r"):     "2 <nil>",
	strings.ReplaceAll(secret+"---\n"+secret, "\n", "\r\n"):   "2 <nil>",
	strings.ReplaceAll(secret+"---\n"+secret, "\n", "\u2028"): "0 document 1: more follows",
	secret + "...\n" + secret:                                 "0 document 1: more follows",
	secret + "...\n---\n" + secret + "...\n# end":             "2 <nil>",
	object + "\n" + object[:20]:                               "0 document 1: more follows",
	secret + "data: &a {}\nstringData: *a":                    "1 <nil>",
	"[1, 2]":                                                  "0 document 1: an object needs",
	"items: [1]":                                              "0 document 1: an object needs",
	object + "\n" + object:                                    "2 <nil>",
	`{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "labels": {"x\/y": "1"}}}`: "1 <nil>",
	"apiVersion: v1\nkind: Secret\nmetadata: {name: a, labels: {x: a, x: b}}":                    "1 <nil>",
	"apiVersion: v1\nkind: SecretList\nitems: [{metadata: {name: a}}]":                           "1 <nil>",
	"kind: List\nitems: [{kind: List, items: [" + object + "]}]":                                 "1 <nil>",
	"kind: List\nitems:": "0 <nil>",
	"\xff\xfe" + strings.Join(strings.Split(object, ""), "\x00") + "\x00": "1 <nil>",
}

func TestParse(t *testing.T) {
	for text, want := range documents {
		if all, err := parse([]byte(text)); !strings.HasPrefix(fmt.Sprint(len(all), err), want) {
			t.Errorf("parse(%q) = %d objects, %v; want %s", text, len(all), err, want)
		}
	}
}

// priceList returns JSON of about that many bytes that is no manifest.
func priceList(size int) string {
	const entry = `{"sku":"4006381333931","price":1.99},`
	return `{"prices":[` + strings.Repeat(entry, size/len(entry)) + "{}]}"
}

func TestParseLimits(t *testing.T) {
	anchor := secret + "data: {a: &a " + strings.Repeat("a", 1<<20) + "}\nmore: "
	for name, tt := range map[string]struct{ text, want string }{
		"the most objects":     {strings.Repeat(secret+"---\n", maxObjects), "10000 <nil>"},
		"too many objects":     {strings.Repeat(object, maxObjects+1), "0 document 10001: " + errManyObjects.Error()},
		"too many in a list":   {`{"items":[` + strings.Repeat(object+",", maxObjects) + object + "]}", "0 document 1: " + errManyObjects.Error()},
		"large JSON":           {priceList(2 * maxDocument), "0 document 1: " + errLargeDocument.Error()},
		"large YAML":           {strings.Repeat("- a\n", maxDocument/2), "0 document 1: " + errLargeDocument.Error()},
		"many aliases":         {anchor + "[" + strings.Repeat("*a,", 1000) + "]", "0 document 1: it is too large when its aliases"},
		"aliases in each part": {strings.Repeat(anchor+"[*a, *a]\n---\n", 6), "0 document 6: it is too large when its aliases"},
	} {
		if all, err := parse([]byte(tt.text)); !strings.HasPrefix(fmt.Sprint(len(all), err), tt.want) {
			t.Errorf("%s: parse() = %d objects, %v; want %s", name, len(all), err, tt.want)
		}
	}
}

func BenchmarkParse(b *testing.B) {
	for name, text := range map[string]string{
		"500 documents": strings.Repeat(secret+"---\n", 500), "5000 documents": strings.Repeat(secret+"---\n", 5000),
		"prices of 0.4 MB": priceList(400_000), "prices of 4 MB": priceList(4_000_000),
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_, _ = parse([]byte(text)) // a refusal must be quick, too
			}
		})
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
	for _, name := range strings.Fields("My_Shop.yml cairn-dns.yaml a.json a.yaml web/app.yaml db/app.yaml off.yaml off.yaml.skip .hidden.yaml notes.txt SHOP.YAML pos.yaml.txt README.md old.bak old.bak.skip") {
		files[name] = &fstest.MapFile{Data: []byte(object)}
	}
	checkout := t.TempDir()
	err := errors.Join(os.CopyFS(dir, files), os.WriteFile(checkout+"/till.yaml", []byte(object), 0o600),
		os.Symlink(checkout, dir+"/git"), os.Symlink(dir, checkout+"/loop"), os.Symlink("/none", dir+"/broken.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, m := range pending("hub", list(dir).files, nil) {
		got[strings.TrimPrefix(m.Source, dir+"/")] = m.Name
	}
	want := map[string]string{
		"My_Shop.yml": "my-shop", "cairn-dns.yaml": "file-cairn-dns", "a.json": "a", "a.yaml": "a-05c1e051",
		"web/app.yaml": "web-app", "db/app.yaml": "db-app", "git/till.yaml": "git-till", "SHOP.YAML": "shop",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the Addon of each file (-want +got):\n%s", diff)
	}
	ignored := map[string]problem.Code{}
	for _, p := range Ignored(dir) {
		ignored[filepath.Base(p.Object)] = p.Code
	}
	if diff := cmp.Diff(map[string]problem.Code{
		"pos.yaml.txt": problem.ManifestMisnamed, "notes.txt": problem.ManifestIgnored, "empty.yaml": problem.ManifestIgnored, "broken.yaml": problem.ManifestIgnored,
	}, ignored); diff != "" {
		t.Errorf("the problem of each other file (-want +got):\n%s", diff)
	}
}

func TestLinksThatMultiply(t *testing.T) {
	dir := t.TempDir()
	for i := range 30 {
		level, next := fmt.Sprint(dir, "/", i), fmt.Sprint(dir, "/", i+1)
		if err := errors.Join(os.Mkdir(level, 0o700), os.Symlink(next, level+"/a"), os.Symlink(next, level+"/b")); err != nil {
			t.Fatal(err)
		}
	}
	if got := Ignored(dir); !got.Has(problem.TooManyManifests) || len(got) > 11 {
		t.Errorf("Ignored() = %v; want TooManyManifests and a few others", got.Codes())
	}
}
