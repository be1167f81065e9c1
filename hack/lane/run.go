package lane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/build/target"
)

// Options say what to run and where the output goes.
type Options struct {
	Choice
	Images string // directory with the outputs of each target
	Output io.Writer
	Tags   string // build tags of the programs under test
	// StoreEnv is the environment that links the store's tests against dqlite.
	StoreEnv []string
	// Build builds the image of a target into Images.
	Build func(context.Context, target.Target) error
	// InstallQEMU keeps the download of QEMU out of the tests' time limits.
	InstallQEMU func(context.Context) error
	// MustRun makes a marked test fail if it skips itself, as it does on a machine that lacks what its lane needs.
	MustRun bool
}

// Run builds the images that tests need, and runs the tests, lane after lane. It goes on after a failure, so that one run shows
// all of them. At the end it lists what was skipped with the reason, the ten slowest tests, and what failed.
func Run(ctx context.Context, tests []Test, o Options) error {
	all, err := commands(ctx, tests, o)
	if err != nil {
		return err
	}
	if err := prepare(ctx, tests, o); err != nil {
		return err
	}
	r := newResults(o.Output)
	var errs []error
	for _, c := range all {
		if err := runWithRepeat(ctx, c, o, r); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.name, err))
		}
	}
	r.print()
	return cmp.Or(ctx.Err(), errors.Join(errs...))
}

// prepare gets the images and the QEMU that tests need.
func prepare(ctx context.Context, tests []Test, o Options) error {
	for _, of := range target.All {
		if slices.ContainsFunc(tests, func(t Test) bool { return slices.Contains(t.Lane.targets(), of) }) {
			if err := o.Build(ctx, of); err != nil {
				return fmt.Errorf("build the image for %s: %w", of.Name, err)
			}
		}
	}
	if slices.ContainsFunc(tests, func(t Test) bool { return t.Lane.startsQEMU() }) {
		return o.InstallQEMU(ctx)
	}
	return nil
}

// runWithRepeat runs c, and then once more those of its tests that failed without a result: see Void.
func runWithRepeat(ctx context.Context, c command, o Options, r *results) error {
	err := c.run(ctx, r)
	if len(c.marked) == 0 {
		return err
	}
	if spoiled := r.forgetVoid(c.marked); len(spoiled) > 0 {
		err = markedCommand(spoiled, o).run(ctx, r)
	}
	return cmp.Or(r.judge(c.marked, o.MustRun), err)
}

// run runs the command, and gives r the events of its tests.
func (c command) run(ctx context.Context, r *results) (err error) {
	step := progress.FromContext(ctx).Start(c.name)
	defer step.Done(&err)
	cmd := exec.CommandContext(ctx, c.argv[0], c.argv[1:]...)
	cmd.Env = slices.Concat(os.Environ(), []string{Variable + "="}, c.env)
	child.Bind(cmd) // tests start machines, which must not outlive a run
	if c.lane == "" {
		out, err := cmd.CombinedOutput()
		if err != nil {
			r.failCommand(c.name, string(out))
		}
		return err
	}
	cmd.Stderr = r.out
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	readErr := r.read(pipe, c.lane, step.Update)
	return errors.Join(cmd.Wait(), readErr)
}
