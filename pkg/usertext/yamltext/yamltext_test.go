package yamltext

import (
	"bytes"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
)

// forms are files and the clean ones that mean the same. _ stands for a no-break space.
var forms = map[string]struct{ text, clean string }{
	"tab in an empty line":      {"a:\n  b: c\n\t\n  \t\n  d: e\n", "a: {b: c, d: e}"},
	"tab before a comment":      {"a:\n\t# b\n  c: d\n", "a: {c: d}"},
	"tab after a block":         {"a: |\n  b\n\t\nc: d\n", `{a: "b\n", c: d}`},
	"indented":                  {"a:\n__b:\n_ _ -_c:_d\n _e: f\n", "a: {b: [{c: d}], e: f}"},
	"indented block":            {"a: |\n__b\n____c\nd:_e\n", `{a: "b\n  c\n", d: e}`},
	"block keeps its content":   {"- a: | # b\n    x\n    \t# c\n    _d:_e\n    \t\n  f:_g\n", `[{a: "x\n\t# c\n_d:_e\n\t\n", f: g}]`},
	"block with an indentation": {"a: |2\n    b\n  _c\n", `a: "  b\n_c\n"`},
	"inside a value":            {"a: b_c\n", `a: "b_c"`},
	"Windows-1252 in a comment": {"# \xe4\na: b # \xe4\n", "a: b"},
}

func withNoBreak(text string) []byte { return []byte(strings.ReplaceAll(text, "_", noBreakSpace)) }

func TestNew(t *testing.T) {
	for name, c := range forms {
		var got, want any
		text := New(withNoBreak(c.text))
		if err := yaml.Unmarshal(text.Data, &got); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err := yaml.Unmarshal(withNoBreak(c.clean), &want); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestFault(t *testing.T) {
	for text, want := range map[string]int{
		"\ta: b\n": 1, "a:\n\tb: c\n": 2, "a:\n  b: c\n\n\td: e\n": 4, "a: |\n  b\n  \tc\nd:\n\te: f\n": 5, "```\na: b\n": 1,
		"a: @b\nc:\n\td: e\n": 0, "a: [b\n": 0,
	} {
		err := yaml.Unmarshal([]byte(text), new(any))
		if got, _ := Fault([]byte(text), err); got != want {
			t.Errorf("Fault(%q, %v) = line %d; want %d", text, err, got, want)
		}
	}
}

// FuzzNew checks that lines keep their numbers, and that the content of a block stays as it is.
func FuzzNew(f *testing.F) {
	for _, c := range forms {
		f.Add(withNoBreak(c.text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		data = bytes.ToValidUTF8(bytes.ReplaceAll(data, []byte("\r"), nil), nil)
		if got := New(data).Data; bytes.Count(got, []byte("\n")) != bytes.Count(data, []byte("\n")) {
			t.Errorf("New(%q) = %q; want as many lines", data, got)
		}
		block := append([]byte("a: |\n  b\n  "), bytes.ReplaceAll(data, []byte("\n"), []byte("\n  "))...)
		if got := New(block).Data; !bytes.Equal(got, block) {
			t.Errorf("New(%q) = %q; want the same", block, got)
		}
	})
}
