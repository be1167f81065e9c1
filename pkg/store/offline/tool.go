package offline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/childerror"
)

// toolGrace is how long cairn-store may clean up after an interrupt.
const toolGrace = time.Minute

// ErrNoTool says that cairn-store is not installed.
var ErrNoTool = errors.New("is on a node only")

// Tool runs cairn-store, which knows the store's files. It is a process of its own because it links dqlite and parts of Kubernetes.
// Its errors wrap those that cairn-store has sent with package childerror.
type Tool struct {
	Program string
	// Its standard streams. Each may be nil.
	In       io.Reader
	Out, Err io.Writer
}

// Verify reads a whole snapshot, and describes it.
func (t Tool) Verify(ctx context.Context, file string) error { return t.run(ctx, "verify", "--", file) }

func (t Tool) verifyFor(ctx context.Context, file, encryption string, mustBeOwn bool) error {
	args := []string{"verify", "--encryption", encryption}
	if mustBeOwn {
		args = append(args, "--own")
	}
	return t.run(ctx, append(args, "--", file)...)
}

// Restore makes a new store in dir from a snapshot, without asking. Unless after is 0, its revisions begin after that one.
func (t Tool) Restore(ctx context.Context, dir, snapshot string, after int64) error {
	args := []string{"restore", "--dir", dir, "--from", snapshot}
	if after != 0 {
		args = append(args, "--after", strconv.FormatInt(after, 10))
	}
	return t.run(ctx, append(args, "--yes")...)
}

func (t Tool) recover(ctx context.Context, dir string, r Recovery) error {
	args := []string{"recover", "--dir", dir}
	if r.DryRun {
		args = append(args, "--dry-run")
	}
	if r.Confirmed {
		args = append(args, "--yes")
	}
	return t.run(ctx, args...)
}

// run passes the end of ctx on as an interrupt, and waits for the program's end.
func (t Tool) run(ctx context.Context, args ...string) error {
	c := exec.CommandContext(ctx, t.Program, args...)
	c.Stdin, c.Stdout, c.Stderr = t.In, t.Out, t.Err
	c.Cancel, c.WaitDelay = func() error { return c.Process.Signal(os.Interrupt) }, toolGrace
	switch err := childerror.Run(c); {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s %w", t.Program, ErrNoTool)
	case err != nil:
		return fmt.Errorf("cairn-store %s: %w", args[0], err)
	}
	return nil
}
