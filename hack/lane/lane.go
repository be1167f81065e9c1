// Package lane sorts the project's tests and runs them: "build.sh test".
//
// Each test is in one of three sets: the gate, long or release. Its lane says what it runs on. A test names both in its first
// statement, with [Gate], [Long] or [Release]. Without such a mark it is a unit test of the gate.
package lane

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/build/target"
)

// Set says when a test runs.
type Set string

// The sets.
const (
	GateSet    Set = "gate"    // for each change
	LongSet    Set = "long"    // each day, in shards
	ReleaseSet Set = "release" // each week, and before a release
)

// Lane says what a test runs on.
type Lane string

// The lanes.
const (
	Unit   Lane = "unit"   // no image
	Native Lane = "native" // machines in namespaces of the build machine
	VM     Lane = "vm"     // the image for amd64 in QEMU
	ARM64  Lane = "arm64"  // that image in QEMU
	ARMv7  Lane = "armv7"  // that image in QEMU
	Mixed  Lane = "mixed"  // the images of all targets in QEMU
)

// Lanes lists the lanes in the order in which they run.
var Lanes = []Lane{Unit, Native, VM, ARM64, ARMv7, Mixed}

// Names returns the lanes as a list for a person.
func Names() string {
	var names []string
	for _, l := range Lanes {
		names = append(names, string(l))
	}
	return strings.Join(names, ", ")
}

// targets returns the targets whose images a lane needs, the one under test first. ARM machines join a server for amd64.
func (l Lane) targets() []target.Target {
	switch l {
	case Unit:
		return nil
	case ARM64:
		return []target.Target{target.ARM64, target.AMD64}
	case ARMv7:
		return []target.Target{target.ARMv7, target.AMD64}
	case Mixed:
		return target.All
	}
	return []target.Target{target.AMD64}
}

func (l Lane) startsQEMU() bool { return l != Unit && l != Native }

// The environment of a marked test.
const (
	// Variable names the lane.
	Variable = "CAIRN_LANE"
	// ImagesVariable names the directory with the outputs of the image under test.
	ImagesVariable = "CAIRN_IMAGES"
)

// Minutes is about how long a test takes on two cores without KVM. Shards are balanced by it.
type Minutes int

// Gate marks a test of the gate that starts machines.
func Gate(t *testing.T, lanes ...Lane) {
	t.Helper()
	require(t, lanes)
}

// Long marks a test of "build.sh test long". It runs once in each of the lanes.
func Long(t *testing.T, _ Minutes, lanes ...Lane) {
	t.Helper()
	require(t, lanes)
}

// Release marks a test of "build.sh test release". It runs once in each of the lanes.
func Release(t *testing.T, _ Minutes, lanes ...Lane) {
	t.Helper()
	require(t, lanes)
}

// notChosen begins the reason with which a marked test skips itself among the unit tests.
const notChosen = "runs with ./build.sh test --run "

func require(t *testing.T, lanes []Lane) {
	t.Helper()
	if !slices.Contains(lanes, Lane(os.Getenv(Variable))) {
		t.Skip(notChosen + t.Name())
	}
}

// noResult begins the message of Void.
const noResult = "no result, because "

// Void says that a fault of the test's tools, such as a crash of QEMU, has spoiled t. If t fails, it starts once more.
func Void(t *testing.T, cause string) {
	t.Helper()
	t.Log(noResult + cause)
}
