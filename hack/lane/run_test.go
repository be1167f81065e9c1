package lane

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/build/target"
)

// sampleTests has tests that do as their names say. Its lane is a variable, so that they need no import of this package.
const sampleTests = `package a

import ("os"; "testing")

type lanes struct{ VM string }

var lane = lanes{"vm"}

func (lanes) Gate(t *testing.T, name string) {
	if os.Getenv("` + Variable + `") != name { t.Skip("` + notChosen + `") }
}

func TestUnit(t *testing.T) {}
func TestPasses(t *testing.T) { lane.Gate(t, lane.VM) }
func TestFails(t *testing.T) { lane.Gate(t, lane.VM); t.Fatal("wrong") }
func TestCannotRun(t *testing.T) { lane.Gate(t, lane.VM); t.Skip("not root") }
func TestCrashesOnce(t *testing.T) {
	lane.Gate(t, lane.VM)
	t.Run("boot", func(t *testing.T) {
		if os.Mkdir("crashed", 0o755) == nil { t.Fatal("` + noResult + `QEMU has crashed") }
	})
}
func TestCrashesAlways(t *testing.T) { lane.Gate(t, lane.VM); t.Fatal("` + noResult + `QEMU has crashed") }
`

// TestRun runs the real go command on a small module.
func TestRun(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"go.mod": "module " + strings.TrimSuffix(module, "/") + "\ngo 1.24\n", "a/a_test.go": sampleTests,
		"b/b_test.go": "package b\nfunc TestBroken(t *testing.T) {}\n",
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	all, err := Find(os.DirFS("."))
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		run     string
		ci, ok  bool
		summary string
	}{
		{"Unit|Passes", true, true, "\n2 passed, 0 failed, 0 skipped\n"},
		{"CannotRun", false, true, "not root\n0 passed, 0 failed, 1 skipped\n"},
		{"CannotRun", true, false, "not root\n0 passed, 1 failed, 0 skipped\n"},
		{"Broken", false, false, "\nfailed b \n0 passed, 1 failed, 0 skipped\n"},
		{"CrashesOnce", false, true, "\nrepeated a TestCrashesOnce: QEMU has crashed\n2 passed, 0 failed, 0 skipped\n"},
		{"CrashesOnce|Fails", false, false, "wrong\n2 passed, 1 failed, 0 skipped\n"},
		{"CrashesAlways", false, false, "QEMU has crashed\n0 passed, 1 failed, 0 skipped\n"},
	} {
		var out strings.Builder
		var built []target.Target
		o := Options{
			Choice: Choice{Run: tt.run}, Output: &out, MustRun: tt.ci, InstallQEMU: func(context.Context) error { return os.RemoveAll("a/crashed") },
			Build: func(_ context.Context, of target.Target) error { built = append(built, of); return nil },
		}
		tests, err := o.Of(all)
		if err == nil {
			err = Run(t.Context(), tests, o)
		}
		if (err == nil) != tt.ok || !strings.HasSuffix(out.String(), tt.summary) {
			t.Errorf("%s with CI %v: %v\n%s\nwant success %v and the end %q", tt.run, tt.ci, err, &out, tt.ok, tt.summary)
		}
		if needsImage := tt.run != "Broken"; needsImage != (len(built) == 1) {
			t.Errorf("%s builds %v", tt.run, built)
		}
	}
}
