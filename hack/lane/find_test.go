package lane

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

func treeWith(source string) fstest.MapFS {
	return fstest.MapFS{
		".git": {Data: []byte("gitdir: elsewhere")}, "a/a_test.go": {Data: []byte("package a\n" + source)}, "a/testdata/b_test.go": {Data: []byte("no Go")},
	}
}

func TestFind(t *testing.T) {
	got, err := Find(treeWith(`
func TestMain(m *testing.M) {}
func helper(t *testing.T) { lane.Void(t, "") }
func TestPlain(t *testing.T) {}
func FuzzParse(f *testing.F) {}
func TestCluster(t *testing.T) { lane.Gate(t, lane.Native) }
func TestBoard(t *testing.T) { lane.Release(t, 40, lane.ARM64, lane.ARMv7); boot() }`))
	want := []Test{
		{"./a", "TestPlain", GateSet, Unit, 0}, {"./a", "FuzzParse", GateSet, Unit, 0}, {"./a", "TestCluster", GateSet, Native, 0},
		{"./a", "TestBoard", ReleaseSet, ARM64, 40}, {"./a", "TestBoard", ReleaseSet, ARMv7, 40},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("Find() = %v (-want +got):\n%s", err, diff)
	}
}

func TestFindRefusesMarksThatWouldNeverRun(t *testing.T) {
	for source, want := range map[string]string{
		`func helper(t *testing.T) { lane.Long(t, 1, lane.VM) }`:                       "first statement",
		`func TestA(t *testing.T) { setUp(); lane.Long(t, 1, lane.VM) }`:               "first statement",
		`func TestA(t *testing.T) { t.Run("b", func() { lane.Gate(t, lane.VM) }) }`:    "first statement",
		`func TestA(t *testing.T) { lane.Gate(t, lane.VM); lane.Long(t, 1, lane.VM) }`: "only one",
		`func TestA(t *testing.T) { lane.Long(t, minutes, lane.VM) }`:                  "number above 0",
		`func TestA(t *testing.T) { lane.Long(t, 1, which) }`:                          "constants",
		`func TestA(t *testing.T) { lane.Gate(t, lane.Unit) }`:                         "has no mark",
		`func TestA(t *testing.T) { lane.Long(t, 1) }`:                                 "names no lane",
	} {
		if _, err := Find(treeWith(source)); err == nil || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), "a/a_test.go:2:") {
			t.Errorf("%s: error %v; want its place and %q", source, err, want)
		}
	}
}
