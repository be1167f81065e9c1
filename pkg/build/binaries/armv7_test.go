package binaries

import (
	"go/ast"
	"go/types"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// TestAlignedAtomics reads the source of all programs and their libraries as 32-bit ARM does. There an atomic operation on
// a 64-bit field that is not aligned panics, and Kubernetes no longer tests that architecture. The analyzer atomicalign
// would not do: it overlooks every field behind a pointer.
func TestAlignedAtomics(t *testing.T) {
	lane.Long(t, 5, lane.Unit)
	patterns := []string{"./pkg/build/binaries/testdata/unaligned", "./pkg/store/..."}
	for _, p := range goPrograms {
		patterns = append(patterns, p.pkg)
	}
	roots, err := packages.Load(&packages.Config{
		Dir: "../../..", Mode: packages.LoadAllSyntax, BuildFlags: []string{"-tags", Tags},
		Env: slices.Concat(os.Environ(), target.ARMv7.GoEnv(), []string{"CGO_ENABLED=0"}),
	}, patterns...)
	if err != nil || packages.PrintErrors(roots) > 0 {
		t.Fatalf("the programs do not compile for armv7: %v", err)
	}
	var found []string
	for p := range packages.Postorder(roots) {
		for expr := range p.TypesInfo.Types {
			if call, ok := expr.(*ast.CallExpr); ok && len(call.Args) > 0 {
				f := typeutil.StaticCallee(p.TypesInfo, call)
				address, ok := call.Args[0].(*ast.UnaryExpr)
				if ok && f != nil && strings.HasPrefix(f.FullName(), "sync/atomic.") && strings.HasSuffix(f.Name(), "64") && offset(p, address.X)%8 != 0 {
					found = append(found, p.Fset.Position(call.Pos()).String())
				}
			}
		}
	}
	if slices.Sort(found); len(found) != 1 || !strings.Contains(found[0], "testdata/unaligned") {
		t.Errorf("want only the planted fault; found:\n%s", strings.Join(found, "\n"))
	}
}

// offset returns how many bytes a field lies behind the start of its variable, or behind the last pointer on the way to it.
func offset(p *packages.Package, e ast.Expr) int64 {
	selector, _ := ast.Unparen(e).(*ast.SelectorExpr)
	selection := p.TypesInfo.Selections[selector]
	if selection == nil {
		return 0
	}
	at, t := offset(p, selector.X), selection.Recv()
	for _, i := range selection.Index() {
		if pointer, ok := t.Underlying().(*types.Pointer); ok {
			at, t = 0, pointer.Elem()
		}
		fields := slices.Collect(t.Underlying().(*types.Struct).Fields())[:i+1]
		at, t = at+p.TypesSizes.Offsetsof(fields)[i], fields[i].Type()
	}
	return at
}
