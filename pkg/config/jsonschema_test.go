package config

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestJSONSchema holds the JSON Schema for editors against the Go types and their comments. With -update it writes it.
func TestJSONSchema(t *testing.T) {
	const path = "../../overlay/usr/share/cairn/config.schema.json"
	schema := schemaOf(reflect.TypeFor[Config](), comments(t))
	schema["$schema"], schema["title"] = "http://json-schema.org/draft-07/schema#", "Configuration of a Cairn machine"
	want, err := json.MarshalIndent(schema, "", " ")
	if want = append(want, '\n'); err == nil && *update {
		err = os.WriteFile(path, want, 0o644)
	}
	have, _ := os.ReadFile(path)
	if diff := cmp.Diff(string(want), string(have)); diff != "" || err != nil {
		t.Errorf("%s is out of date; run this test with -update: %v\n%s", path, err, diff)
	}
}

func schemaOf(t reflect.Type, comments map[string]string) map[string]any {
	switch t.Kind() {
	case reflect.Struct:
		properties := map[string]any{}
		var names []string // of Go and of YAML, in pairs
		for i, f := range fields(t) {
			names = append(names, t.Field(i).Name, f.name)
		}
		for i, f := range fields(t) {
			p := schemaOf(f.typ, comments)
			if text := comments[t.Name()+"."+t.Field(i).Name]; text != "" {
				p["description"] = inYAML(text, names)
			}
			properties[f.name] = p
		}
		return map[string]any{"type": "object", "properties": properties, "additionalProperties": false}
	case reflect.Map:
		return map[string]any{"type": "object", "additionalProperties": schemaOf(t.Elem(), comments)}
	case reflect.Slice:
		return map[string]any{"type": "array", "items": schemaOf(t.Elem(), comments)}
	case reflect.Bool:
		return map[string]any{"type": "boolean"}
	case reflect.Int:
		return map[string]any{"type": "integer"}
	}
	return map[string]any{"type": "string"}
}

// inYAML replaces the names of Go's fields in a comment by their keys.
func inYAML(comment string, pairs []string) string {
	words := strings.Fields(comment)
	for i, word := range words {
		for at := 0; at < len(pairs); at += 2 {
			if rest, ok := strings.CutPrefix(word, pairs[at]); ok && strings.Trim(rest, ".,;:") == "" {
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
