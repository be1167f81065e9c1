package schedule

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/childerror"
)

const (
	// stallLimit is how long a child may make no progress. There is no limit for a whole run, because uplinks can be slow.
	stallLimit = 20 * time.Minute
	// stopGrace is the child's time to remove what it has sent, before it is killed.
	stopGrace = 30 * time.Second
)

var errStalled = fmt.Errorf("it made no progress for %.0f minutes, and was ended", stallLimit.Minutes())

// Child is the process that sends a backup.
type Child struct {
	Argv    []string
	Machine Machine
	Log     *slog.Logger
}

// Run starts the child and waits for it. It ends the child if that hangs, or if ctx ends. It returns the child's own error, such as
// ErrRunning.
func (c Child) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var stdout bytes.Buffer
	cmd := exec.CommandContext(ctx, c.Argv[0], c.Argv[1:]...)
	cmd.Stdout, cmd.Env = &stdout, slices.DeleteFunc(os.Environ(), isCairndsOwn)
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(unix.SIGTERM) }, stopGrace
	wait, err := childerror.Start(cmd)
	if err != nil {
		return err
	}
	// Pods come first. And when memory runs out, the child must not have the protection that it inherits from cairnd.
	_ = unix.Setpriority(unix.PRIO_PROCESS, cmd.Process.Pid, 10)                               // it also works without
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte("500"), 0) // the same
	ended := make(chan error, 1)
	go func() { ended <- wait() }()
	err = await(ended, c.Machine.progress, cancel)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok { // it could not say why
		return fmt.Errorf("its process ended: %w", exit)
	} else if err != nil {
		return err
	}
	c.Log.Info(strings.TrimSpace(stdout.String()))
	return nil
}

// await returns what arrives on ended. If progress stays the same for stallLimit, it calls stop and returns errStalled. It does not
// wait for ever then: a process that writes to a broken disk cannot be killed.
func await(ended <-chan error, progress func() string, stop func(error)) error {
	ticker := time.NewTicker(lookInterval)
	defer ticker.Stop()
	for seen, moved := progress(), time.Now(); time.Since(moved) < stallLimit; {
		select {
		case err := <-ended:
			return err
		case <-ticker.C:
		}
		if now := progress(); now != seen {
			seen, moved = now, time.Now()
		}
	}
	stop(errStalled)
	select {
	case <-ended:
	case <-time.After(2 * stopGrace):
	}
	return errStalled
}

// isCairndsOwn reports whether init has set a variable for cairnd alone.
func isCairndsOwn(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return slices.Contains([]string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "GOMEMLIMIT"}, name)
}
