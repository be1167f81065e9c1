package lane

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/build/child"
)

// TestUnitLaneCoversEachPackage asks the go command what the lane's patterns match.
func TestUnitLaneCoversEachPackage(t *testing.T) {
	t.Chdir("../..")
	list := func(args []string) []string {
		t.Helper()
		patterns := slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return !strings.HasPrefix(arg, "./") })
		out, err := child.Output(exec.CommandContext(t.Context(), "go", append([]string{"list", "-find"}, patterns...)...))
		if err != nil {
			t.Fatal(err)
		}
		return strings.Fields(out)
	}
	cmds, err := commands(t.Context(), "unit", Options{})
	if err != nil {
		t.Fatal(err)
	}
	tested, linted := map[string]int{}, map[string]int{}
	for _, c := range cmds {
		for _, pkg := range list(c.argv) {
			if c.test {
				tested[pkg]++
			} else if c.name == "lint" || c.name == "lint store" {
				linted[pkg]++
			}
		}
	}
	for _, pkg := range list([]string{"./..."}) {
		if tested[pkg] != 1 || linted[pkg] != 1 {
			t.Errorf("%s is tested %d times and linted %d times; want once each", pkg, tested[pkg], linted[pkg])
		}
	}
}

// TestQEMUYieldsToTheNativeLane runs the lanes' commands with a go command that prints its nice value.
func TestQEMUYieldsToTheNativeLane(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go"), []byte("#!/bin/sh\nexec nice\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	niceOf := func(lane string) int {
		t.Helper()
		cmds, err := commands(t.Context(), lane, Options{})
		if err != nil {
			t.Fatal(err)
		}
		out, err := child.Output(exec.CommandContext(t.Context(), cmds[0].argv[0], cmds[0].argv[1:]...))
		if err != nil {
			t.Fatal(err)
		}
		value, err := strconv.Atoi(strings.TrimSpace(out))
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
	want := min(niceOf("native")+3, lowestPriority)
	for _, lane := range []string{"vm", "arm64"} {
		if got := niceOf(lane); got != want {
			t.Errorf("%s runs with the nice value %d; want %d", lane, got, want)
		}
	}
}
