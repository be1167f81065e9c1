// Package lane runs the project's tests: "build.sh test". A lane is a set of tests that need the same things.
//
// The lane unit tests values, formats and state machines, native starts machines in namespaces of this one, and vm
// boots the real image in QEMU. The lanes of Apart take long and run only when they are named; a run that names no lane has
// a sample of arm64.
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
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// Variable is the environment variable that names the lane a test runs in.
const Variable = "CAIRN_LANE"

// imagesVariable names the directory with the outputs of the image under test.
const imagesVariable = "CAIRN_IMAGES"

// Names lists the lanes that "all" stands for.
var Names = []string{"unit", "native", "vm"}

// Apart lists the lanes that run only when they are named, because they take
// long or need the network. Those of Names run a sample of the first two.
var Apart = []string{"chaos", "sweep", "conformance", "arm64", "armv7", "mixed", "govulncheck"}

// Default lists the lanes of a run that names none.
var Default = append(slices.Clone(Names), "arm64")

// StartsQEMU reports whether the tests of a lane start machines in QEMU.
func StartsQEMU(lane string) bool {
	return slices.Contains([]string{"vm", "sweep", "arm64", "armv7", "mixed"}, lane)
}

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
	Images string   // directory with the outputs of each target
	Output io.Writer
	Tags   string // build tags of the programs under test
	// Build builds the image of a target into Images.
	Build func(context.Context, target.Target) error
	// StoreEnv is the environment that links the store's tests against dqlite.
	StoreEnv []string
	// Programs are the main packages of an image's programs.
	Programs []string

	env []string // of all tests
}

// Run builds the images that the lanes need, runs the lanes, and returns an error when anything failed. It goes on after a failure,
// so that one run shows all of them.
func Run(ctx context.Context, o Options) error {
	o.env = []string{changedVariable + "=" + strings.Join(changed(ctx), ",")}
	if o.Long {
		o.env = append(o.env, longVariable+"=1")
	}
	var all []command
	for _, lane := range o.Lanes {
		if known := slices.Concat(Names, Apart); !slices.Contains(known, lane) {
			return fmt.Errorf("lane %q: want one of %s", lane, strings.Join(known, ", "))
		}
		cmds, err := commands(ctx, lane, o)
		if err != nil {
			return err
		}
		for _, c := range cmds {
			c.lane = lane
			all = append(all, c)
		}
	}
	images, err := buildImages(ctx, o)
	if err != nil {
		return err
	}
	var r results
	failed := schedule(all, o.Long, func(c command) error {
		switch err := images.await(c.lane); {
		case errors.Is(err, errNoTime):
			r.skip("the lane "+c.lane, err.Error())
			return nil
		case err != nil:
			return err
		}
		return run(ctx, o, c, &r)
	})
	r.print(o.Output)
	return cmp.Or(failed, ctx.Err())
}

// schedule starts the commands in their order, and returns all their errors. Unit tests need the processors for themselves, and so do
// the clusters of a long run. Other lanes run two at a time: machines in namespaces mostly wait, which leaves room for QEMU.
// Background commands run beside all of those, one after the other.
func schedule(all []command, long bool, run func(command) error) error {
	failed := make([]error, len(all))
	runOne := func(i int) {
		if err := run(all[i]); err != nil {
			failed[i] = fmt.Errorf("%s: %s: %w", all[i].lane, all[i].name, err)
		}
	}
	var background sync.WaitGroup
	background.Go(func() {
		for i, c := range all {
			if c.background {
				runOne(i)
			}
		}
	})
	var running errgroup.Group
	running.SetLimit(2)
	for i, c := range all {
		if c.background {
			continue
		}
		running.Go(func() error {
			runOne(i)
			return nil
		})
		if long || c.lane == "unit" {
			_ = running.Wait() // errors are in failed
		}
	}
	_ = running.Wait()
	background.Wait()
	return errors.Join(failed...)
}

func run(ctx context.Context, o Options, c command, r *results) (err error) {
	step := progress.FromContext(ctx).Start(c.lane + ": " + c.name)
	defer step.Done(&err)
	cmd := exec.CommandContext(ctx, c.argv[0], c.argv[1:]...)
	cmd.Env = slices.Concat(os.Environ(), o.env, []string{Variable + "=" + c.lane, imagesVariable + "=" + filepath.Join(o.Images, target.AMD64.Name)}, c.env)
	if c.judge != nil {
		out, err := child.Output(cmd)
		if err != nil {
			return err
		}
		return c.judge(out, o.Output)
	}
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
