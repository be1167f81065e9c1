package config

import (
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	diffs "github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
)

// TestReference holds the JSON Schema for editors and the manual's page of keys against the Go types and their comments. With
// -update it writes both.
func TestReference(t *testing.T) {
	root := documented{typ: reflect.TypeFor[Config]()}
	root.describe(comments(t))
	schema := root.schema()
	schema["$schema"], schema["title"] = "http://json-schema.org/draft-07/schema#", "Configuration of a Cairn machine"
	text, err := json.MarshalIndent(schema, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{"cairn/config.schema.json": string(text) + "\n", "doc/cairn/keys.md": root.page()} {
		if path = "../../overlay/usr/share/" + path; *update {
			err = os.WriteFile(path, []byte(want), 0o644)
		}
		have, _ := os.ReadFile(path)
		if diff := diffs.Diff(want, string(have)); diff != "" || err != nil {
			t.Errorf("%s is out of date; run this test with -update: %v\n%s", path, err, diff)
		}
	}
}

// documented is a key of the configuration, as its comment describes it.
type documented struct {
	name, text, example string
	typ                 reflect.Type
	below               []documented // of the mapping that it is, or that its entries are
}

func (k *documented) describe(comments map[string]string) {
	t := k.typ
	for t.Kind() == reflect.Slice || t.Kind() == reflect.Map {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return
	}
	var names []string // of Go and of YAML, in pairs
	for i, f := range fields(t) {
		names = append(names, t.Field(i).Name, f.name)
	}
	for i, f := range fields(t) {
		text, example, _ := strings.Cut(comments[t.Name()+"."+t.Field(i).Name], "Example:")
		child := documented{name: f.name, text: inYAML(text, names), example: strings.ReplaceAll(strings.TrimRight(example, "\n"), "\n\n", "\n"), typ: f.typ}
		child.describe(comments)
		k.below = append(k.below, child)
	}
}

func (k documented) schema() map[string]any {
	entry := func() map[string]any { return documented{typ: k.typ.Elem(), below: k.below}.schema() }
	s := map[string]any{"type": cmp.Or(map[reflect.Kind]string{reflect.Bool: "boolean", reflect.Int: "integer"}[k.typ.Kind()], "string")}
	switch k.typ.Kind() {
	case reflect.Struct:
		properties := map[string]any{}
		for _, child := range k.below {
			properties[child.name] = child.schema()
		}
		s = map[string]any{"type": "object", "properties": properties, "additionalProperties": false}
	case reflect.Map:
		s = map[string]any{"type": "object", "additionalProperties": entry()}
	case reflect.Slice:
		s = map[string]any{"type": "array", "items": entry()}
	}
	if k.text != "" {
		s["description"] = k.text
	}
	var value any
	if k.example != "" && yaml.Unmarshal([]byte(strings.ReplaceAll(k.example, "\t", "")), &value) == nil {
		s["examples"] = []any{value}
	}
	return s
}

// page returns the manual's page: a section for the machine, and one for each mapping below cairn.
func (k documented) page() string {
	page := `# All configuration keys

Everything that config.yaml may hold, each key with an example.
[Configure a machine](config.md) says where that file goes. Times are written
like 90s, 10m or 8760h. A key without a default is empty or false.

This page is generated from the types in pkg/config.
`
	cairn := &k.below[len(k.below)-1]
	sections := ""
	cairn.below = slices.DeleteFunc(slices.Clone(cairn.below), func(child documented) bool {
		if child.example == "" {
			sections += "\n## cairn." + child.name + "\n\n```yaml\ncairn:\n" + child.yaml("  ") + "```\n"
		}
		return child.example == ""
	})
	sections = strings.NewReplacer( // a machine must accept each block
		"\n    # cluster are servers", "```\n\n```yaml\ncairn:\n  install:\n    # cluster are servers",
		"\n    # passphrase encrypts", "```\n\n```yaml\ncairn:\n  backup:\n    # passphrase encrypts",
		"-10.0.0.199\n", "-10.0.0.199\n  network: {interfaces: {eth0: {addresses: [10.0.0.2/24]}}}\n").Replace(sections)
	var top []string
	for _, child := range k.below {
		top = append(top, child.yaml(""))
	}
	return page + "\n## The machine\n\n```yaml\n" + strings.Join(top, "\n") + "```\n" + sections
}

// yaml returns the key with its comment and its example. The comment of a key with an example also describes the keys below it.
func (k documented) yaml(indent string) string {
	text := wrap(indent+"# ", indent+"# ", k.text)
	if k.example != "" {
		return text + k.inner(indent+"# ") + indent + k.name + ":" + strings.ReplaceAll(k.example, "\t", indent+"  ") + "\n"
	}
	var parts []string
	for _, child := range k.below {
		parts = append(parts, child.yaml(indent+"  "))
	}
	return text + indent + k.name + ":\n" + strings.Join(parts, "\n")
}

func (k documented) inner(prefix string) (text string) {
	for _, child := range k.below {
		text += wrap(prefix+"- ", prefix+"  ", child.text) + child.inner(prefix+"  ")
	}
	return text
}

// wrap breaks text into lines for a console, which begin with first and then with next.
func wrap(first, next, text string) string {
	lines := []string{first}
	for word := range strings.FieldsSeq(text) {
		if len(lines[len(lines)-1])+len(word) > 80 {
			lines = append(lines, next)
		}
		lines[len(lines)-1] += word + " "
	}
	return strings.ReplaceAll(strings.Join(lines, "\n")+"\n", " \n", "\n")
}

// inYAML replaces the names of Go's fields in a comment by their keys.
func inYAML(comment string, pairs []string) string {
	words := strings.Fields(comment)
	for i, word := range words {
		for at := 0; at < len(pairs); at += 2 {
			if rest, ok := strings.CutPrefix(word, pairs[at]); ok && strings.Trim(rest, ".,;:") == "" && (i == 0 || word != strings.ToUpper(word)) {
				words[i] = pairs[at+1] + rest
			}
		}
	}
	return strings.Join(words, " ")
}

// comments returns the doc comments of the package's fields, by TYPE.FIELD.
func comments(t *testing.T) map[string]string {
	all := map[string]string{}
	names, _ := filepath.Glob("*.go") // the pattern is right
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			if spec, ok := n.(*ast.TypeSpec); ok {
				if s, ok := spec.Type.(*ast.StructType); ok {
					for _, f := range s.Fields.List {
						for _, name := range f.Names {
							all[spec.Name.Name+"."+name.Name] = f.Doc.Text()
						}
					}
				}
			}
		}
	}
	return all
}
