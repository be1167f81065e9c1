package lane

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/build/child"
)

// TestGateCoversEachPackage asks the go command what the gate's patterns match.
func TestGateCoversEachPackage(t *testing.T) {
	t.Chdir("../..")
	list := func(format string, args ...string) []string {
		t.Helper()
		patterns := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return !strings.HasPrefix(arg, "./") })
		cmd := exec.CommandContext(t.Context(), "go", append([]string{"list", "-find", "-f", format}, patterns...)...)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=1")
		out, err := child.Output(cmd)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Fields(out)
	}
	all, err := Find(os.DirFS("."))
	if err != nil {
		t.Fatal(err)
	}
	cmds, err := commands(t.Context(), all, Options{})
	if err != nil {
		t.Fatal(err)
	}
	tested, linted := map[string]int{}, map[string]int{}
	for _, c := range cmds {
		switch {
		case c.lane != "":
			for _, pkg := range slices.DeleteFunc(slices.Clone(c.argv), func(arg string) bool { return !strings.HasPrefix(arg, "./") }) {
				tested[module+pkg[2:]]++
			}
		case c.name == "lint" || c.name == "lint the store":
			for _, pkg := range list("{{.ImportPath}}", c.argv...) {
				linted[pkg]++
			}
		}
	}
	for _, pkg := range list("{{.ImportPath}}", "./...") {
		if linted[pkg] != 1 {
			t.Errorf("%s is linted %d times; want once", pkg, linted[pkg])
		}
	}
	for _, pkg := range list("{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}", "./...") {
		if tested[pkg] == 0 {
			t.Errorf("no set has the tests of %s", pkg)
		}
	}
}
