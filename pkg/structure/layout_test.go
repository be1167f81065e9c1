package structure

import (
	"go/ast"
	"regexp"
	"strings"
	"testing"
)

// shared matches a literal that spells out what package layout owns.
var shared = regexp.MustCompile(`^"((unix://)?/(var/lib/cairn|run/cairn|run/containerd)(/\S*)?|([\d.]*:)?(6443|6444|2380))"$|^(6443|6444|2380)$`)

// TestLayout checks that shared paths and ports have one owner. Migrations and the tools of hack spell them out, so that they notice a
// change.
func TestLayout(t *testing.T) {
	fset, all := sources(t)
	for _, s := range all {
		if strings.HasSuffix(s.path, "_test.go") || within(s.dir, "pkg/layout") || within(s.dir, "pkg/upgrade/migrate") || within(s.dir, "hack") {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if l, ok := n.(*ast.BasicLit); ok && shared.MatchString(l.Value) {
				t.Errorf("%s:%d: spells out %s; use package layout", s.path, fset.Position(l.Pos()).Line, l.Value)
			}
			return true
		})
	}
}
