// Package lane runs the project's tests: "build.sh test". A lane is a set of tests that need the same things.
//
// The lane unit tests values, formats and state machines, native starts machines in namespaces of this one, and vm
// boots the real image in QEMU. The lanes of Apart take long and run only when they are named.
//
// A run leaves out the tests that call Long, unless the change at hand touches what they test. It lists what it skipped
// with the reason, so that a test that never runs does not look like one that passes, and its ten slowest tests.
package lane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// Variable is the environment variable that names the lane a test runs in.
const Variable = "CAIRN_LANE"

// imagesVariable names the directory with the outputs of the image under test.
const imagesVariable = "CAIRN_IMAGES"

// Names lists the lanes in the order in which they run.
var Names = []string{"unit", "native", "vm"}

// Apart lists the lanes that run only when they are named, because they take
// long. Those of Names run a sample of the first two.
var Apart = []string{"chaos", "sweep", "conformance", "arm64", "armv7", "mixed"}

// longVariable and changedVariable tell Long whether to skip.
const (
	longVariable    = "CAIRN_LONG"    // 1: nothing is too long
	changedVariable = "CAIRN_CHANGED" // folders with changed files, separated by commas
)

// Long skips t, because it takes minutes, unless the run is Thorough about the areas.
func Long(t testing.TB, areas ...string) {
	t.Helper()
	if Thorough(areas...) {
		return
	}
	when := ""
	if len(areas) > 0 {
		when = ", and when " + strings.Join(areas, " or ") + " changes"
	}
	t.Skip("takes minutes: runs with ./build.sh test all" + when)
}

// Thorough reports whether the run includes what takes minutes: all of it, or what tests a folder in which a file has
// changed. Areas are folders of the source tree, such as "pkg/cluster"; none is for what takes a quarter of an hour.
func Thorough(areas ...string) bool {
	return os.Getenv(longVariable) == "1" || touches(strings.Split(os.Getenv(changedVariable), ","), areas...)
}

// touches reports whether one of the folders dirs is in one of the areas.
func touches(dirs []string, areas ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool {
		return slices.ContainsFunc(areas, func(area string) bool { return strings.HasPrefix(dir+"/", area+"/") })
	})
}

// Require skips t unless it runs in the lane name.
func Require(t testing.TB, name string) {
	t.Helper()
	if os.Getenv(Variable) != name {
		t.Skipf("belongs to the %s lane: ./build.sh test %s", name, name)
	}
}

// Options say what to run and where the output goes.
type Options struct {
	Lanes  []string // of Names and Apart
	Long   bool     // include the tests that call Long
	Run    string   // the -run pattern of go test
	Images string   // directory with the outputs of each of the lanes' Targets
	Output io.Writer
	Tags   string // build tags of the programs under test
	// StoreEnv is the environment that links the store's tests against dqlite.
	StoreEnv []string

	env []string // of all tests
}

// command is one program of a lane.
type command struct {
	name string
	argv []string
	env  []string
	test bool // its output is that of go test -json
}

// storePackages need cgo, so they are tested by commands of their own.
var storePackages = []string{"./pkg/store/...", "./pkg/cmd/cairn-store/...", "./hack/store/..."}

// raced packages are tested a second time under the race detector. The list
// is short because it must not import Kubernetes, which would be compiled
// again for it.
var raced = []string{
	"./pkg/boot/supervise/...", "./pkg/linux/reaper/...", "./pkg/linux/notify/...", "./pkg/boot/initctl/...", "./pkg/boot/sequence/...",
	"./pkg/boot/network/...", "./pkg/boot/dhcp/...", "./pkg/build/cache/...", "./pkg/build/progress/...",
	"./pkg/boot/bootloader/...", "./pkg/upgrade", "./pkg/upgrade/health/...", "./pkg/upgrade/source/...",
}

// lanePackages hold the tests of the lanes that start machines.
var lanePackages = map[string][]string{
	"native":      {"./hack/nodens/...", "./hack/bench/clusterbench/...", "./hack/runner/..."},
	"vm":          {"./pkg/build/grub/...", "./hack/vm/...", "./hack/runner/..."},
	"sweep":       {"./hack/runner/..."},
	"conformance": {"./hack/runner/..."},
	"arm64":       {"./hack/runner/..."},
	"armv7":       {"./hack/runner/..."},
	"mixed":       {"./hack/runner/..."},
}

// Default returns the lanes of a run that names none: Names, and arm64 if the change at hand touches its inputs.
func Default(ctx context.Context) []string {
	if touches(changed(ctx), "images", "kernel-config", "pkg/build") {
		return append(slices.Clone(Names), "arm64")
	}
	return Names
}

// Targets returns the targets whose images the lanes need.
func Targets(lanes []string) []target.Target {
	return slices.DeleteFunc(slices.Clone(target.All), func(t target.Target) bool {
		return !slices.ContainsFunc(lanes, func(lane string) bool {
			return lane == t.Name || lane == "mixed" || t == target.AMD64 && len(lanePackages[lane]) > 0
		})
	})
}

// storeLanes hold the tests of the lanes apart that are the store's.
var storeLanes = map[string][]string{
	"chaos": {"./hack/store/chaos/...", "./hack/store/powerloss/..."},
}

// Run runs the lanes one after the other and returns an error when anything
// failed. It goes on after a failure, so that one run shows all of them.
func Run(ctx context.Context, o Options) error {
	var r results
	var failed []string
	env := []string{changedVariable + "=" + strings.Join(changed(ctx), ",")}
	if o.Long {
		env = append(env, longVariable+"=1")
	}
	o.env = env
	for _, lane := range o.Lanes {
		if known := slices.Concat(Names, Apart); !slices.Contains(known, lane) {
			return fmt.Errorf("lane %q: want one of %s", lane, strings.Join(known, ", "))
		}
		cmds, err := commands(ctx, lane, o)
		if err != nil {
			return err
		}
		for _, c := range cmds {
			if err := run(ctx, o, lane, c, &r); err != nil {
				failed = append(failed, fmt.Sprintf("%s: %s: %v", lane, c.name, err))
			}
		}
	}
	r.print(o.Output)
	if len(failed) > 0 {
		return errors.New(strings.Join(failed, "\n"))
	}
	return ctx.Err()
}

func commands(ctx context.Context, lane string, o Options) ([]command, error) {
	if packages, ok := storeLanes[lane]; ok {
		env := append([]string{"CAIRN_POWERCUTS=" + cmp.Or(os.Getenv("CAIRN_POWERCUTS"), "1000")}, o.StoreEnv...)
		return []command{goTest(lane, o, env, "-p=1", "-timeout=24h", packages)}, nil
	}
	if t, err := target.Named(lane); err == nil { // the lane vm with another image
		o.Run = cmp.Or(o.Run, map[bool]string{false: "^TestBoard", true: "^Test(Board|VM(Firmware|Upgrade|BootFaults)$)"}[o.Long])
		env := []string{"CGO_ENABLED=0", Variable + "=vm", imagesVariable + "=" + filepath.Join(o.Images, t.Name)}
		return []command{goTest(lane, o, env, "-p=1", "-timeout=8h", lanePackages[lane])}, nil
	}
	if tests, ok := map[string]string{"sweep": "^TestSweep", "conformance": "^TestConformance", "mixed": "^TestMixed"}[lane]; ok {
		o.Run = cmp.Or(o.Run, tests) // its package holds the tests of other lanes too
		return []command{goTest(lane, o, []string{"CGO_ENABLED=0"}, "-p=1", "-timeout=6h", lanePackages[lane])}, nil
	}
	timeout := map[bool]string{false: "-timeout=80m", true: "-timeout=8h"}[o.Long]
	if lane != "unit" {
		return []command{goTest(lane, o, []string{"CGO_ENABLED=0"}, "-p=1", timeout, lanePackages[lane])}, nil
	}
	tested, checked, err := packages(ctx, o.Tags)
	if err != nil {
		return nil, err
	}
	plain := []string{"CGO_ENABLED=0"}
	cmds := []command{
		{name: "vet", argv: slices.Concat([]string{"go", "vet", "-tags", o.Tags}, []string{"./..."}), env: plain},
		{name: "vet store", argv: slices.Concat([]string{"go", "vet", "-tags", o.Tags}, storePackages), env: o.StoreEnv},
		{name: "staticcheck", argv: slices.Concat([]string{"go", "tool", "staticcheck", "-tags", strings.ReplaceAll(o.Tags, " ", ",")}, checked), env: plain},
	}
	for _, arch := range []string{"arm64", "arm"} {
		cmds = append(cmds, command{
			name: "compile for " + arch,
			argv: []string{"go", "build", "-tags", o.Tags, "-o", os.DevNull, "./init", "./pkg/cmd/cairnctl"},
			env:  []string{"CGO_ENABLED=0", "GOARCH=" + arch, "GOARM=7"},
		})
	}
	return append(cmds,
		goTest("unit", o, plain, "-p=2", timeout, tested),
		goTest("store", o, o.StoreEnv, "-p=2", timeout, storePackages),
		goTest("race", o, []string{"CGO_ENABLED=1"}, "-p=2", timeout, append([]string{"-race"}, raced...)),
	), nil
}

// packages lists what is tested without cgo, and of that what staticcheck reads. Without cgo most of the store's tests
// would compile to nothing, and look as if they had passed. Of packages that link Kubernetes staticcheck would analyse all
// of Kubernetes; vet reads those.
func packages(ctx context.Context, tags string) (tested, checked []string, err error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-tags", tags, "-f", `{{.ImportPath}}{{range .Deps}} {{.}}{{end}}`, "./...").Output()
	if err != nil {
		return nil, nil, fmt.Errorf("go list: %w", err)
	}
	for line := range strings.Lines(string(out)) {
		path, deps, _ := strings.Cut(strings.TrimSpace(line), " ")
		if slices.ContainsFunc(storePackages, func(pattern string) bool {
			return strings.Contains(path+"/", strings.TrimSuffix(strings.TrimPrefix(pattern, "."), "..."))
		}) {
			continue
		}
		tested = append(tested, path)
		if !strings.Contains(deps, " k8s.io/") {
			checked = append(checked, path)
		}
	}
	return tested, checked, nil
}

func goTest(name string, o Options, env []string, parallel, timeout string, packages []string) command {
	// The unit lane runs all of vet. The part that go test runs would read all of Kubernetes a second time.
	argv := []string{"go", "test", "-json", "-vet=off", "-tags", o.Tags, parallel, timeout}
	if o.Run != "" {
		argv = append(argv, "-run", o.Run)
	}
	return command{name: "test " + name, argv: append(argv, packages...), env: env, test: true}
}

func run(ctx context.Context, o Options, lane string, c command, r *results) (err error) {
	step := progress.FromContext(ctx).Start(lane + ": " + c.name)
	defer step.Done(&err)
	cmd := exec.CommandContext(ctx, c.argv[0], c.argv[1:]...)
	cmd.Env = slices.Concat(os.Environ(), o.env, []string{Variable + "=" + lane, imagesVariable + "=" + filepath.Join(o.Images, target.AMD64.Name)}, c.env)
	child.Bind(cmd) // tests start machines, which must not outlive a run
	if !c.test {
		out, err := cmd.CombinedOutput()
		if err != nil {
			fmt.Fprintf(o.Output, "%s", out)
		}
		return err
	}
	cmd.Stderr = o.Output
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	readErr := r.read(pipe, o.Output, step.Update)
	return errors.Join(cmd.Wait(), readErr)
}
