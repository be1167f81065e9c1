package binaries

import (
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/checker"
	"golang.org/x/tools/go/analysis/passes/atomicalign"
	"golang.org/x/tools/go/packages"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// TestAlignedAtomics reads the source of all programs and their libraries as 32-bit ARM does. There an atomic operation on
// a 64-bit field that is not aligned panics, and Kubernetes no longer tests that architecture.
func TestAlignedAtomics(t *testing.T) {
	lane.Long(t, ".") // go.mod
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
	graph, err := checker.Analyze([]*analysis.Analyzer{atomicalign.Analyzer}, slices.Collect(packages.Postorder(roots)), nil)
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, action := range graph.Roots {
		for _, d := range action.Diagnostics {
			found = append(found, action.Package.Fset.Position(d.Pos).String()+": "+d.Message)
		}
	}
	if t.Logf("%d packages", len(graph.Roots)); len(found) != 1 || !strings.Contains(found[0], "testdata/unaligned") {
		t.Errorf("want only the planted fault; found:\n%s", strings.Join(found, "\n"))
	}
}
