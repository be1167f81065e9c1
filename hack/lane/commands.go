package lane

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// command is one program of a lane.
type command struct {
	lane, name string
	argv, env  []string
	test       bool // its output is that of go test -json
	background bool // it has no deadline to meet, and takes the processor time that the others leave over
	// judge, if it is set, decides by the standard output of a program that succeeded whether the command has passed.
	judge func(output string, report io.Writer) error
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

// storeLanes hold the tests of the lanes apart that are the store's.
var storeLanes = map[string][]string{
	"chaos": {"./hack/store/chaos/...", "./hack/store/powerloss/..."},
}

// noCgo is the environment of everything but the store and the race detector.
var noCgo = []string{"CGO_ENABLED=0"}

func commands(ctx context.Context, lane string, o Options) ([]command, error) {
	if lane == "govulncheck" {
		return vulnerabilityCheck(o)
	}
	if packages, ok := storeLanes[lane]; ok {
		env := append([]string{"CAIRN_POWERCUTS=" + cmp.Or(os.Getenv("CAIRN_POWERCUTS"), "1000")}, o.StoreEnv...)
		return []command{goTest(lane, o, env, "-p=1", "-timeout=24h", packages)}, nil
	}
	if t, err := target.Named(lane); err == nil { // the lane vm with another image
		tests := "^TestBoard"
		if o.Long {
			tests = "^Test(Board|VM(Firmware|Upgrade|BootFaults|CrashLog|Tang)$)"
		}
		o.Run = cmp.Or(o.Run, tests)
		env := append([]string{Variable + "=vm", imagesVariable + "=" + filepath.Join(o.Images, t.Name)}, noCgo...)
		return []command{yielding(goTest(lane, o, env, "-p=1", "-timeout=8h", lanePackages[lane]))}, nil
	}
	if tests, ok := map[string]string{"sweep": "^TestSweep", "conformance": "^TestConformance", "mixed": "^TestMixed"}[lane]; ok {
		o.Run = cmp.Or(o.Run, tests) // its package holds the tests of other lanes too
		return []command{goTest(lane, o, noCgo, "-p=1", "-timeout=6h", lanePackages[lane])}, nil
	}
	timeout := "-timeout=80m"
	if o.Long {
		timeout = "-timeout=24h" // without KVM, the lane vm takes about ten hours on two cores
	}
	if lane == "unit" {
		return unitCommands(ctx, o, timeout)
	}
	c := goTest(lane, o, noCgo, "-p=1", timeout, lanePackages[lane])
	if lane == "vm" {
		c = yielding(c)
	}
	return []command{c}, nil
}

// yielding lowers the priority of a command that starts QEMU, because the lane native runs beside it.
//
// All machines in namespaces share one cgroup. In a container, or in a session without an autogroup (sched(7)), that cgroup gets as
// much processor time as one thread of QEMU. Two emulated machines would leave a fifth to a whole cluster, whose servers then lose
// their leases. At this nice value a thread weighs half: the cluster gets a third beside two machines, and half beside one.
func yielding(c command) command { return withNice(3, c) }

// inBackground makes a command run beside the others, at the lowest priority.
func inBackground(c command) command {
	c.background = true
	return withNice(lowestPriority, c)
}

// withNice adds to the nice value of a command; see nice(1).
func withNice(value int, c command) command {
	c.argv = append([]string{"nice", "-n", strconv.Itoa(value)}, c.argv...)
	return c
}

// unitCommands check and test each package once. Without cgo most of the store would compile to nothing, and look as if it had passed.
func unitCommands(ctx context.Context, o Options, timeout string) ([]command, error) {
	list := exec.CommandContext(ctx, "go", "list", "-tags", o.Tags, "./...")
	list.Env = append(os.Environ(), "CGO_ENABLED=1") // else it leaves out packages that have no file without cgo
	out, err := child.Output(list)
	if err != nil {
		return nil, fmt.Errorf("list the packages: %w", err)
	}
	all := strings.Fields(strings.ReplaceAll(out, module, "./"))
	pure := without(all, storePackages)
	store := without(all, pure)
	linter := filepath.Join(o.Images, "lint")
	lint := func(name string, env []string, args ...string) command {
		argv := append([]string{linter, "-tags", strings.ReplaceAll(o.Tags, " ", ",")}, args...)
		return inBackground(command{name: name, argv: argv, env: env})
	}
	// Of a platform that nothing else compiles for, the linter needs only the types.
	typesOnly := append([]string{"GOFLAGS=" + os.Getenv("GOFLAGS") + " '-gcflags=all=-N -l -dwarf=false'"}, noCgo...)
	return []command{
		inBackground(command{name: "compile lint", argv: []string{"go", "build", "-tags", o.Tags, "-o", linter, "./hack/lint"}, env: noCgo}),
		lint("lint", noCgo, pure...),
		lint("lint store", o.StoreEnv, storePackages...),
		// These two find the files that the build machine's own platform leaves out.
		lint("lint for 32 bits", append(target.ARMv7.GoEnv(), typesOnly...), "-tests=false", "./init/...", "./pkg/cmd/cairnctl", "./pkg/machine/clock"),
		lint("lint for workstations", append([]string{"GOOS=darwin"}, typesOnly...), "-tests=false", "-checks=inherit,-U1000", "./pkg/cmd/cairnctl"),
		goTest("unit", o, noCgo, "-p=2", timeout, without(pure, raced)),
		goTest("race", o, raceEnv, "-p=2", timeout, slices.Concat(raceFlags, raced)),
		goTest("race store", o, slices.Concat(o.StoreEnv, raceEnv), "-p=2", timeout, slices.Concat(raceFlags, racedStore)),
		goTest("store", o, o.StoreEnv, "-p=2", timeout, without(store, racedStore)),
	}, nil
}

// without returns the packages that match none of the patterns. Both are relative to the source tree, such as "./pkg/store/...".
func without(packages, patterns []string) []string {
	return slices.DeleteFunc(slices.Clone(packages), func(pkg string) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			folder, below := strings.CutSuffix(pattern, "/...")
			return pkg == folder || below && strings.HasPrefix(pkg, folder+"/")
		})
	})
}

func goTest(name string, o Options, env []string, parallel, timeout string, packages []string) command {
	// The unit lane runs all of vet. The part that go test runs would read all of Kubernetes.
	argv := []string{"go", "test", "-json", "-vet=off", "-tags", o.Tags, parallel, timeout}
	if o.Run != "" {
		argv = append(argv, "-run", o.Run)
	}
	return command{name: "test " + name, argv: append(argv, packages...), env: env, test: true}
}
