// Package flaglist holds the lists of pkg/config/component against the flags that Kubernetes' components really have.
package flaglist

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
)

// Of returns a line for each flag: its name, and bool, duration, number or text.
func Of(flags *pflag.FlagSet) (lines []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		kind := "text"
		switch t := f.Value.Type(); {
		case f.NoOptDefVal != "":
			kind = "bool"
		case t == "duration":
			kind = t
		case slices.Contains([]string{"int", "uint", "float", "Level"}, strings.TrimRight(t, "123468")):
			kind = "number"
		}
		lines = append(lines, f.Name+" "+kind)
	})
	return lines
}

// Compare fails t unless the list called name has these lines. With update it writes them. The test must be in a folder
// of pkg/kube.
func Compare(t *testing.T, name string, lines []string, update bool) {
	t.Helper()
	path := "../../config/component/flags/" + name + ".txt"
	want := strings.Join(slices.Sorted(slices.Values(lines)), "\n") + "\n"
	if update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(path)
	if diff := cmp.Diff(want, string(have)); diff != "" || err != nil {
		t.Errorf("%s is out of date; run this test with -update: %v\n%s", path, err, diff)
	}
}
