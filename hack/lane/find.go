package lane

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Test is a test function in one of its lanes.
type Test struct {
	Package string // such as "./hack/runner"
	Name    string
	Set     Set
	Lane    Lane
	Minutes Minutes // 0 in the gate
}

// marked reports whether the test skips itself unless it is asked for by its lane.
func (t Test) marked() bool { return t.Set != GateSet || t.Lane != Unit }

// marks are the sets by the names of the functions that mark a test.
var marks = map[string]Set{"Gate": GateSet, "Long": LongSet, "Release": ReleaseSet}

// Find reads the tests of a source tree. It compiles nothing, so a run builds only the packages and images that it needs.
// A mark that it could not follow is an error, because that test would never run.
func Find(tree fs.FS) (all []Test, err error) {
	files := token.NewFileSet()
	err = fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name == "out" || name == ".git" || d.Name() == "testdata"): // in a worktree, .git is a file
			return fs.SkipDir
		case !strings.HasSuffix(name, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			tests, err := testsOf(decl, "./"+path.Dir(name))
			if err != nil {
				return fmt.Errorf("%s: %w", files.Position(decl.Pos()), err)
			}
			all = append(all, tests...)
		}
		return nil
	})
	return all, err
}

// testsOf returns a test function once for each of its lanes, and nothing for another declaration.
func testsOf(decl ast.Decl, pkg string) ([]Test, error) {
	var calls []*ast.CallExpr
	for node := range ast.Preorder(decl) {
		if call, ok := node.(*ast.CallExpr); ok && marks[laneName(call.Fun)] != "" {
			calls = append(calls, call)
		}
	}
	f, isTest := asTest(decl)
	switch {
	case len(calls) == 0 && isTest:
		return []Test{{Package: pkg, Name: f.Name.Name, Set: GateSet, Lane: Unit}}, nil
	case len(calls) == 0:
		return nil, nil
	case !isTest || len(calls) > 1 || calls[0].Pos() != f.Body.List[0].Pos():
		return nil, errors.New("only one mark of package lane is allowed, as the first statement of a test function")
	}
	return readMark(calls[0], Test{Package: pkg, Name: f.Name.Name})
}

// asTest returns decl if "go test" runs it.
func asTest(decl ast.Decl) (*ast.FuncDecl, bool) {
	f, ok := decl.(*ast.FuncDecl)
	if !ok || f.Recv != nil || f.Name.Name == "TestMain" {
		return nil, false
	}
	return f, slices.ContainsFunc([]string{"Test", "Fuzz", "Example"}, func(prefix string) bool { return strings.HasPrefix(f.Name.Name, prefix) })
}

// readMark completes test from the call that marks it.
func readMark(mark *ast.CallExpr, test Test) (all []Test, err error) {
	test.Set = marks[laneName(mark.Fun)]
	args := mark.Args[min(1, len(mark.Args)):]
	if test.Set != GateSet && len(args) > 0 {
		if number, ok := args[0].(*ast.BasicLit); ok {
			minutes, _ := strconv.Atoi(number.Value) // 0 is refused below
			test.Minutes = Minutes(minutes)
		}
		if args = args[1:]; test.Minutes <= 0 {
			return nil, fmt.Errorf("%s must give its minutes as a literal number above 0", test.Name)
		}
	}
	for _, arg := range args {
		if test.Lane = Lane(strings.ToLower(laneName(arg))); !slices.Contains(Lanes, test.Lane) || !test.marked() {
			return nil, fmt.Errorf("%s must name its lanes by constants of package lane; a unit test of the gate has no mark", test.Name)
		}
		all = append(all, test)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s names no lane", test.Name)
	}
	return all, nil
}

// laneName returns X for the expression lane.X, and "" for any other.
func laneName(e ast.Expr) string {
	if selector, ok := e.(*ast.SelectorExpr); ok {
		if pkg, ok := selector.X.(*ast.Ident); ok && pkg.Name == "lane" {
			return selector.Sel.Name
		}
	}
	return ""
}
