package frozen

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const (
	tableFile = "hack/frozen/formats_test.go"
	sumsFile  = "SHA256SUMS"
	seeRules  = `See "Changing a format" in CONTRIBUTING.md.`
)

func repository(t *testing.T) *source {
	t.Helper()
	s, err := readSource(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestFormats checks that each format has the version and the names of its last revision, and that the table misses no format.
func TestFormats(t *testing.T) {
	s := repository(t)
	for _, f := range formats {
		if err := s.check(f); err != nil {
			t.Error(err)
		}
	}
	unclaimed := s.unclaimed()
	for _, pattern := range strings.Fields(strings.Join(slices.Collect(maps.Values(notFormats)), " ")) {
		before := len(unclaimed)
		unclaimed = slices.DeleteFunc(unclaimed, func(name string) bool { match, _ := path.Match(pattern, name); return match })
		if len(unclaimed) == before {
			t.Errorf("%s matches nothing: remove it from notFormats in %s", pattern, tableFile)
		}
	}
	for _, name := range unclaimed {
		t.Errorf("%s looks like a format. If it outlives a restart or reaches another machine, add it to formats in %s, and give an "+
			"annotation's name a constant. Otherwise add it to notFormats. %s", name, tableFile, seeRules)
	}
}

// sampleFiles returns the names of all files in the formats' folders.
func sampleFiles(t *testing.T) []string {
	t.Helper()
	all, err := fs.Glob(samples, "samples/*/*/*")
	if err != nil {
		t.Fatal(err)
	}
	for i := range all {
		all[i] = strings.TrimPrefix(all[i], "samples/")
	}
	return all
}

// TestSamplesStay notices a sample that was changed or deleted, for example by a search and replace over the whole tree.
func TestSamplesStay(t *testing.T) {
	sums := map[string]string{}
	for line := range strings.Lines(string(Read(t, sumsFile))) {
		sum, name, _ := strings.Cut(strings.TrimSpace(line), "  ")
		sums[name] = sum
	}
	for _, name := range sampleFiles(t) {
		switch sum := fmt.Sprintf("%x", sha256.Sum256(Read(t, name))); sums[name] {
		case sum:
		case "":
			t.Errorf("%s is new. Freeze it with this line in %s/%s:\n%s  %s", name, samplesDir, sumsFile, sum, name)
		default:
			t.Errorf("%s/%s has changed. If a release has written it, restore it and add a revision. %s", samplesDir, name, seeRules)
		}
		delete(sums, name)
	}
	for name := range sums {
		t.Errorf("%s/%s is gone, but machines hold data like it: restore it", samplesDir, name)
	}
}

func TestSamplesAreOpened(t *testing.T) {
	s := repository(t)
	for _, name := range sampleFiles(t) {
		if !slices.ContainsFunc(formats, func(f format) bool { return strings.HasPrefix(name, f.name+"/") }) {
			t.Errorf("%s belongs to no format in %s", name, tableFile)
		}
		if path.Base(name) != namesFile && !s.inTests[name] {
			t.Errorf("no test names the sample %q: open it with the code that reads the format, and check its content", name)
		}
	}
}

// TestCheck changes a small repository, and looks at what check and unclaimed say.
func TestCheck(t *testing.T) {
	const (
		code = "package till\nconst version = 1\nconst keyTotal = \"total\"\nconst label = \"cairn-os.io/till\"\n" +
			"type Sale struct { Items []item `json:\"items\"`; seen bool }\n" +
			"type item struct { Price int `json:\"price\"`; Unit unit }\ntype unit string\nconst piece unit = \"piece\"\n"
		crd = "\nkind: CustomResourceDefinition\nspec: {group: g, scope: Cluster, names: {kind: Till, plural: tills}, " +
			"versions: [{name: v1, schema: {openAPIV3Schema: {properties: {open: {type: boolean}}}}}]}"
		recorded = `+ sale .items[].price number
+ sale .items[].Unit string
+ sale .items[].Unit = "piece"
+ sale = "total"
+ sale = "Till tills.g Cluster"
+ sale .open boolean
+ constant = "cairn-os.io/till"
`
		renamed = "- sale .items[].price number\n+ sale .items[].cost number\n"
		added   = "+ sale .Tax number\n"
		raise   = "raise pkg/till.version to 2"
	)
	rename, add := []string{`"price"`, `"cost"`}, []string{"seen bool", "Tax int"}
	raised := []string{"version = 1", "version = 2"}
	for _, tt := range []struct {
		name    string
		replace []string          // in code and crd: old, new, ...
		files   map[string]string // more samples
		strict  bool
		want    string // part of the result; empty: none
	}{
		{name: "unchanged"},
		{name: "Go's names", replace: []string{"Price", "Cost", "[]item", "[]line", "type item", "type line", "keyTotal", "keySum"}},
		{name: "tag", replace: rename, want: "till/2.0 with a sample that a test opens, and with these lines in the file \"names\":\n\n" + renamed},
		{name: "field without a tag", replace: []string{"Unit", "Measure"}, want: raise},
		{name: "type", replace: []string{"Price int", "Price string"}, want: raise},
		{name: "value", replace: []string{`"piece"`, `"each"`}, want: raise},
		{name: "key", replace: []string{`"total"`, `"sum"`}, want: raise},
		{name: "annotation", replace: []string{"io/till", "io/desk"}, want: raise},
		{name: "field of the CRD", replace: []string{"{open:", "{busy:"}, want: raise},
		{name: "required", replace: []string{"{properties", "{required: [open], properties"}, want: raise},
		{name: "added", replace: add, want: "create hack/frozen/samples/till/1.1"},
		{name: "added, strict", replace: add, strict: true, want: raise},
		{name: "added and recorded", replace: add, files: map[string]string{"1.1/names": added, "1.1/a": `"Tax":1`}},
		{name: "no sample", replace: add, files: map[string]string{"1.1/names": added}, want: "has no sample"},
		{name: "not in the sample", replace: add, files: map[string]string{"1.1/names": added, "1.1/a": "{}"}, want: `has the keys ["Tax"]`},
		{name: "renamed in the same version", replace: rename, files: map[string]string{"1.1/names": renamed, "1.1/a": "cost:"}, want: "higher version"},
		{name: "recorded, not raised", replace: rename, files: map[string]string{"2.0/names": renamed, "2.0/a": "cost:"}, want: "raise it"},
		{name: "raised, not recorded", replace: raised, want: "has a new version"},
		{name: "raised and recorded", replace: slices.Concat(rename, raised), files: map[string]string{"2.0/names": renamed, "2.0/a": "cost:"}},
		{name: "moved", replace: []string{"Sale", "Receipt"}, want: "pkg/till does not declare Sale"},
		{name: "new format", replace: []string{"type unit", "type other struct { A int `yaml:\"a\"` }\ntype unit"}, want: "pkg/till.other"},
		{name: "new annotation", replace: []string{"type unit", "func mark() { set(\"cairn-os.io/new\") }\ntype unit"}, want: "pkg/till.mark"},
	} {
		edit := strings.NewReplacer(tt.replace...).Replace
		files := fstest.MapFS{
			"pkg/till/till.go": {Data: []byte(edit(code))}, "pkg/till/crd.yaml": {Data: []byte(edit(crd))},
			samplesDir + "/till/1.0/names": {Data: []byte(recorded)}, samplesDir + "/till/1.0/a": {Data: []byte("price: Unit: open:")},
		}
		for name, text := range tt.files {
			files[samplesDir+"/till/"+name] = &fstest.MapFile{Data: []byte(text)}
		}
		s, err := readSource(files)
		if err != nil {
			t.Fatal(err)
		}
		err = s.check(format{
			name: "till", version: "pkg/till.version", strict: tt.strict, constants: regexp.MustCompile("cairn-os.io"),
			parts: []part{{"sale", "pkg/till", "Sale key* crd.yaml"}},
		})
		got := strings.Join(s.unclaimed(), " ")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("%s: got %q; want %q", tt.name, got, tt.want)
		}
	}
}
