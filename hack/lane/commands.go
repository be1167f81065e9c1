package lane

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// command is one program of a run.
type command struct {
	name      string
	argv, env []string
	lane      Lane   // of its tests; empty unless it is go test
	marked    []Test // those that it must run
}

// storePackages need cgo, so they are tested by commands of their own.
var storePackages = []string{"./pkg/store/...", "./pkg/cmd/cairn-store/...", "./hack/store/..."}

// raced packages, and racedStore with cgo, are tested under the race detector and not without it. The detector compiles all
// their dependencies anew, so none of them may import Kubernetes' servers.
var (
	raced = []string{
		"./pkg/boot/supervise/...", "./pkg/linux/reaper/...", "./pkg/linux/notify/...", "./pkg/boot/initctl/...", "./pkg/boot/sequence/...",
		"./pkg/boot/network/...", "./pkg/boot/dhcp/...", "./pkg/build/cache/...", "./pkg/build/progress/...",
		"./pkg/boot/bootloader/...", "./pkg/upgrade", "./pkg/upgrade/health/...", "./pkg/upgrade/source/...",
		"./pkg/cluster/join/...", "./pkg/cluster/tunnel/...",
	}
	// The others read and copy files, which takes many times as long under the detector.
	racedStore = []string{"./pkg/store", "./pkg/store/cluster", "./pkg/store/member", "./pkg/store/peer"}
)

// raceFlags turn on the race detector.
var raceFlags = []string{
	"-race",
	"-gcflags=k8s.io/...=-N -l -dwarf=false", // compiles faster
	"-gcflags=golang.org/x/crypto/scrypt=-race=false",     // it shares no memory, and would make each join take many seconds
	"-gcflags=" + module + "pkg/store/damage=-race=false", // the same for its loops over every byte of the store
	"-ldflags=-linkmode=external",                         // Go's linker cannot link the detector with static C libraries
}

// raceEnv goes with raceFlags. A package that is compiled with -race=false would call Go's allocators for single sizes, which do not tell
// the detector that memory is new. It would then report a race with whatever had the same address before (cmd/compile,
// sizeSpecializedMallocEnabled).
var raceEnv = []string{"CGO_ENABLED=1", "GOEXPERIMENT=nosizespecializedmalloc"}

// noCgo is the environment of everything but the store and the race detector.
var noCgo = []string{"CGO_ENABLED=0"}

// profile is a way to compile tests.
type profile string

const (
	plain     profile = "test"
	race      profile = "test with the race detector"
	store     profile = "test the store"
	raceStore profile = "test the store with the race detector"
)

// profileOf returns how a package's tests are compiled. Without cgo most of the store would compile to nothing, and look as if it
// had passed.
func profileOf(pkg string) profile {
	switch {
	case matches(pkg, racedStore):
		return raceStore
	case matches(pkg, storePackages):
		return store
	case matches(pkg, raced):
		return race
	}
	return plain
}

// matches reports whether a package matches one of the patterns. Both are relative to the source tree, such as "./pkg/store/...".
func matches(pkg string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		folder, below := strings.CutSuffix(pattern, "/...")
		return pkg == folder || below && strings.HasPrefix(pkg, folder+"/")
	})
}

// goTest returns the command that tests packages, which are among args, in a lane.
func (p profile) goTest(lane Lane, o Options, args ...string) command {
	// The linter runs all of vet. The part that go test runs would read all of Kubernetes.
	c := command{name: fmt.Sprintf("%s: %s", lane, p), lane: lane, argv: []string{"go", "test", "-json", "-vet=off", "-tags", o.Tags}, env: noCgo}
	if p == store || p == raceStore {
		c.env = o.StoreEnv
	}
	if p == race || p == raceStore {
		c.argv, c.env = append(c.argv, raceFlags...), slices.Concat(c.env, raceEnv)
	}
	c.argv = append(c.argv, args...)
	return c
}

// commands returns what a run of tests consists of, in its order.
func commands(ctx context.Context, tests []Test, o Options) (all []command, err error) {
	if o.lints() {
		if all, err = lintCommands(ctx, o); err != nil {
			return nil, err
		}
	}
	all = append(all, unitCommands(tests, o)...)
	for _, lane := range Lanes {
		own := slices.DeleteFunc(slices.Clone(tests), func(t Test) bool { return t.Lane != lane || !t.marked() })
		for _, pkg := range packagesOf(own) {
			all = append(all, markedCommand(slices.DeleteFunc(slices.Clone(own), func(t Test) bool { return t.Package != pkg }), o))
		}
	}
	return all, nil
}

func packagesOf(tests []Test) (packages []string) {
	for _, t := range tests {
		packages = append(packages, t.Package)
	}
	slices.Sort(packages)
	return slices.Compact(packages)
}

// unitCommands run the tests that have no mark. Go's cache skips the packages that are unchanged.
func unitCommands(tests []Test, o Options) (all []command) {
	for _, p := range []profile{plain, race, raceStore, store} {
		packages := packagesOf(slices.DeleteFunc(slices.Clone(tests), func(t Test) bool { return t.marked() || profileOf(t.Package) != p }))
		if len(packages) > 0 {
			all = append(all, p.goTest(Unit, o, append([]string{"-p=2", "-timeout=30m", "-run=" + o.Run}, packages...)...))
		}
	}
	return all
}

// markedCommand runs marked tests of one package in one lane. Those that call t.Parallel run two at a time.
func markedCommand(tests []Test, o Options) command {
	lane, pkg := tests[0].Lane, tests[0].Package
	timeout := fmt.Sprintf("-timeout=%dm", 60+4*Sum(tests)) // each test has tighter limits of its own
	// Go's cache does not see what machines read.
	c := profileOf(pkg).goTest(lane, o, "-count=1", "-parallel=2", timeout, "-run="+o.pattern(tests), pkg)
	c.name, c.marked = c.name+" "+pkg, tests
	c.env = slices.Concat(c.env, []string{Variable + "=" + string(lane)})
	if targets := lane.targets(); len(targets) > 0 {
		c.env = append(c.env, ImagesVariable+"="+filepath.Join(o.Images, targets[0].Name))
	}
	return c
}

// lintCommands lint and type-check each package with its tests.
func lintCommands(ctx context.Context, o Options) ([]command, error) {
	list := exec.CommandContext(ctx, "go", "list", "-find", "-tags", o.Tags, "./...")
	list.Env = append(os.Environ(), "CGO_ENABLED=1") // else it leaves out packages that have no file without cgo
	out, err := child.Output(list)
	if err != nil {
		return nil, fmt.Errorf("list the packages: %w", err)
	}
	pure := slices.DeleteFunc(strings.Fields(strings.ReplaceAll(out, module, "./")), func(pkg string) bool { return matches(pkg, storePackages) })
	linter := filepath.Join(o.Images, "lint")
	lint := func(name string, env []string, args ...string) command {
		return command{name: name, argv: append([]string{linter, "-tags", strings.ReplaceAll(o.Tags, " ", ",")}, args...), env: env}
	}
	// Of a platform that nothing else compiles for, the linter needs only the types.
	typesOnly := append([]string{"GOFLAGS=" + os.Getenv("GOFLAGS") + " '-gcflags=all=-N -l -dwarf=false'"}, noCgo...)
	return []command{
		{name: "compile lint", argv: []string{"go", "build", "-tags", o.Tags, "-o", linter, "./hack/lint"}, env: noCgo},
		lint("lint", noCgo, pure...),
		lint("lint the store", o.StoreEnv, storePackages...),
		// These two find the files that the build machine's own platform leaves out.
		lint("lint for 32 bits", append(target.ARMv7.GoEnv(), typesOnly...), "-tests=false", "./init/...", "./pkg/cmd/cairnctl", "./pkg/machine/clock"),
		lint("lint for workstations", append([]string{"GOOS=darwin"}, typesOnly...), "-tests=false", "-checks=inherit,-U1000", "./pkg/cmd/cairnctl"),
	}, nil
}
