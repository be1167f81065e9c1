// Package child kills a program that a build started, together with everything which that program started, when the
// build is cancelled. Killing only go or make would leave compilers and tests running.
package child

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// patience is how long the output of a killed program is waited for.
const patience = 5 * time.Second

// Bind makes cmd, which must be of exec.CommandContext and not started yet, the
// first of a process group that is killed as a whole when the context ends. A
// process that makes itself a session of its own is not reached.
func Bind(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = patience
}

// Output binds cmd, runs it, and returns its standard output. The error holds its standard error.
func Output(cmd *exec.Cmd) (string, error) {
	var complaints strings.Builder
	cmd.Stderr = &complaints
	Bind(cmd)
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", filepath.Base(cmd.Path), err, strings.TrimSpace(complaints.String()))
	}
	return string(out), nil
}
