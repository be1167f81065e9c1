package structure

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/cairn-os/cairn/"

// rooms lists the folders of the tree in import order: a package may import its own room and the rooms before it.
// pkg/README.md says what lives in each.
var rooms = []string{
	"pkg/linux", "pkg/layout", "pkg/usertext", "pkg/problem", "pkg/store", "pkg/cluster", "pkg/config", "pkg/boot", "pkg/upgrade", "pkg/backup",
	"pkg/machine", "pkg/fleet", "pkg/kube", "init", "pkg/cmd", "pkg/build", "hack", "pkg/structure",
}

// kubernetes lists module prefixes that only the folders in knowsKubernetes may import. A process that links one of
// them needs some 20 MB more memory.
var (
	kubernetes      = []string{"k8s.io/", "github.com/k3s-io/kine", "github.com/canonical/go-dqlite", "github.com/containerd/containerd"}
	knowsKubernetes = []string{"pkg/store", "pkg/cluster", "pkg/kube", "pkg/upgrade/rollout", "pkg/upgrade/migrate/objects",
		"pkg/cmd/cairn-kube", "pkg/cmd/cairn-tools", "pkg/cmd/cairn-store", "hack"}
)

type source struct {
	dir   string // slash-separated, from the root of the repository
	path  string
	file  *ast.File
	lines int
}

// sources parses every Go file that the repository holds.
func sources(t *testing.T) (*token.FileSet, []source) {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	var all []source
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == "testdata" || d.Name() == "out" || strings.HasPrefix(d.Name(), ".")) {
			return filepath.SkipDir
		}
		if filepath.Ext(path) != ".go" {
			return nil
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		f, err := parser.ParseFile(fset, path, data, parser.ParseComments)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		all = append(all, source{filepath.ToSlash(filepath.Dir(rel)), rel, f, strings.Count(string(data), "\n")})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 20 {
		t.Fatalf("found %d Go files below %s; want the whole repository", len(all), root)
	}
	return fset, all
}

// roomOf returns the index of the room that holds dir, or -1.
func roomOf(dir string) int {
	return slices.IndexFunc(rooms, func(room string) bool { return within(dir, room) })
}

func within(dir, parent string) bool { return dir == parent || strings.HasPrefix(dir, parent+"/") }

func importsOf(s source) []string {
	var paths []string
	for _, spec := range s.file.Imports {
		paths = append(paths, strings.Trim(spec.Path.Value, `"`))
	}
	return paths
}

func TestRooms(t *testing.T) {
	_, all := sources(t)
	for _, s := range all {
		if roomOf(s.dir) < 0 {
			t.Errorf("%s: %s is in no room: see pkg/README.md", s.path, s.dir)
			continue
		}
		if strings.HasSuffix(s.path, "_test.go") {
			continue
		}
		for _, path := range importsOf(s) {
			if problem := importProblem(s.dir, path); problem != "" {
				t.Errorf("%s: %s", s.path, problem)
			}
		}
	}
}

// importProblem says why a package in dir must not import path, or returns "".
func importProblem(dir, path string) string {
	if inside, ok := strings.CutPrefix(path, module); ok {
		from, to := roomOf(dir), roomOf(inside)
		if to < 0 || to > from {
			return fmt.Sprintf("imports %s; %s may import only %s", inside, rooms[from], strings.Join(rooms[:from+1], ", "))
		}
		return ""
	}
	if slices.ContainsFunc(kubernetes, func(prefix string) bool { return strings.HasPrefix(path, prefix) }) &&
		!slices.ContainsFunc(knowsKubernetes, func(place string) bool { return within(dir, place) }) {
		return fmt.Sprintf("imports %s; only %s may", path, strings.Join(knowsKubernetes, ", "))
	}
	return ""
}

func TestImportProblem(t *testing.T) {
	for _, tt := range []struct {
		dir, path string
		bad       bool
	}{
		{"pkg/boot/network", module + "pkg/config", false},
		{"pkg/config", module + "pkg/linux/mount", false},
		{"pkg/linux/mount", module + "pkg/config", true},
		{"pkg/linux/mount", "k8s.io/api/core/v1", true},
		{"pkg/kube/control", "k8s.io/api/core/v1", false},
		{"pkg/machine", module + "pkg/build/cache", true},
		{"pkg/cmd/cairnctl", module + "hack/vm", true},
		{"pkg/config", module + "pkg/nowhere", true},
	} {
		if got := importProblem(tt.dir, tt.path); (got != "") != tt.bad {
			t.Errorf("importProblem(%s, %s) = %q; want a problem: %v", tt.dir, tt.path, got, tt.bad)
		}
	}
}

func TestPackageNames(t *testing.T) {
	_, all := sources(t)
	documented := map[string]bool{}
	for _, s := range all {
		if s.file.Doc != nil {
			documented[s.dir] = true
		}
	}
	for _, s := range all {
		if !documented[s.dir] {
			documented[s.dir] = true // once is enough
			t.Errorf("%s: package has no doc comment", s.dir)
		}
		for _, part := range strings.Split(s.dir, "/") {
			if slices.Contains([]string{"util", "utils", "common", "helper", "helpers", "misc", "shared", "base"}, part) {
				t.Errorf("%s: the name %q does not say what the package is for", s.dir, part)
			}
		}
		if strings.Count(s.dir, "/") > 3 {
			t.Errorf("%s: more than 3 levels below the top", s.dir)
		}
	}
}
