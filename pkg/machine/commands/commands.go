// Package commands is cairnd's part of "cairnctl --node": it runs the machine's own cairnctl for the requests that come over a link.
// Package remote describes the protocol.
//
// A command must not be half done because a connection broke, or because the command itself restarted cairnd. So it starts only
// when all of its input has arrived, and it runs outside cairnd's cgroup. When its caller is gone it gets SIGHUP: a command that
// only reads ends then, and any other continues to its end.
package commands

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/linux/cgroup"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// mostCommands bounds the commands of one level that run at a time. Each takes about 12 MiB. The levels count apart, so that
	// viewers cannot lock an administrator out.
	mostCommands = 8
	// mostOfUser keeps one user from taking all of these.
	mostOfUser = 4
	// orphanLimit is how long a command may continue without its caller. Then it gets SIGTERM.
	orphanLimit = time.Hour
	// stopGrace is how long commands may take to tell their result when cairnd stops, as it does for "config apply".
	stopGrace = 5 * time.Second
)

// Runner answers the requests of links. Its methods may be called at any time.
type Runner struct {
	Program  string        // the path of cairnctl
	SpoolDir string        // on the disk, for input that is too large for memory
	Group    *cgroup.Group // of the commands; may be nil
	Log      *slog.Logger

	mu       sync.Mutex // guards all below
	stopping bool
	running  map[*job]bool
}

// job is a request that is being answered.
type job struct {
	user   string
	level  remote.Level
	hangUp context.CancelFunc // tells the command that nobody waits for it
}

// ServeHTTP runs one command. It trusts the request's headers, so it must serve only links, whose other end is an API server,
// or lie behind a check of the caller.
func (r *Runner) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	caller, err := remote.CallerOf(req.Header)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	user, level := caller.User, caller.Level
	wanted, hangUp := context.WithCancel(req.Context())
	defer hangUp()
	j := &job{user: user, level: level, hangUp: hangUp}
	if err := r.admit(j); err != nil {
		http.Error(w, err.Error(), http.StatusTooManyRequests)
		return
	}
	defer r.release(j)

	args := req.URL.Query()[remote.ArgParameter]
	cmd := exec.Command(r.Program, args...)
	cmd.Env = append(environment(), remote.LevelVariable+"="+string(level), remote.UserVariable+"="+user)
	in, err := spool(req.Body, r.SpoolDir)
	if err != nil {
		http.Error(w, "receive its input: "+err.Error(), http.StatusInsufficientStorage)
		return
	}
	defer in.Close()
	cmd.Stdin = in
	frames := remote.NewWriter(w)
	cmd.Stdout, cmd.Stderr = output{frames, remote.Stdout}, output{frames, remote.Stderr}
	if err := r.start(cmd); err != nil {
		http.Error(w, "start it: "+err.Error(), http.StatusInternalServerError)
		return
	}
	log := r.Log.With("user", user, "level", level, "command", commandName(args))
	log.Info("remote command started")
	code := wait(wanted, cmd, frames)
	log.Info("remote command ended", "code", code)
	_ = frames.Send(remote.Exit, []byte{byte(code)}) // the caller may have left
}

func (r *Runner) admit(j *job) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopping {
		return errors.New("cairnd is stopping; try again in a moment")
	}
	ofUser, ofLevel := 0, 0
	for other := range r.running {
		if other.user == j.user {
			ofUser++
		}
		if other.level == j.level {
			ofLevel++
		}
	}
	switch {
	case ofUser >= mostOfUser:
		return fmt.Errorf("%d commands of %s are running already; try again when one has ended", ofUser, j.user)
	case ofLevel >= mostCommands:
		return fmt.Errorf("%d commands of the level %s are running already; try again when one has ended", ofLevel, j.level)
	}
	if r.running == nil {
		r.running = map[*job]bool{}
	}
	r.running[j] = true
	return nil
}

func (r *Runner) release(j *job) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.running, j)
}

// Stop refuses new commands, hangs up on the running ones, and waits up to 5 s for their ends.
func (r *Runner) Stop() {
	r.mu.Lock()
	r.stopping = true
	for j := range r.running {
		j.hangUp()
	}
	idle := len(r.running) == 0
	r.mu.Unlock()
	if idle {
		return
	}
	const pause = 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), stopGrace)
	defer cancel()
	_ = retry.Poll(ctx, pause, func(context.Context) bool { // the others continue without cairnd
		r.mu.Lock()
		defer r.mu.Unlock()
		return len(r.running) == 0
	})
	_ = retry.Pause(ctx, pause) // for the end of the last answer, which is sent after its handler has returned
}

func (r *Runner) start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGHUP}
	cmd.WaitDelay = time.Second // a process that the command leaves behind may hold its output open
	dir, err := r.Group.Open()
	if err != nil {
		return err
	}
	if dir != nil {
		defer dir.Close()
		cmd.SysProcAttr.UseCgroupFD, cmd.SysProcAttr.CgroupFD = true, int(dir.Fd())
	}
	return cmd.Start()
}

// wait sends heartbeats until cmd ends, and returns its exit code as a shell would. It hangs up on cmd when wanted ends.
func wait(wanted context.Context, cmd *exec.Cmd, frames *remote.Writer) int {
	running, ended := context.WithCancel(context.Background())
	var helpers sync.WaitGroup
	helpers.Go(func() {
		_ = retry.Poll(running, remote.HeartbeatInterval, func(context.Context) bool { return frames.Send(remote.Heartbeat, nil) != nil })
	})
	helpers.Go(func() {
		select {
		case <-running.Done():
			return
		case <-wanted.Done():
		}
		_ = cmd.Process.Signal(syscall.SIGHUP) // it may have ended
		if retry.Pause(running, orphanLimit) == nil {
			_ = cmd.Process.Signal(syscall.SIGTERM)
		}
	})
	_ = cmd.Wait() // its state says it all
	ended()
	helpers.Wait()
	if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal())
	}
	return cmd.ProcessState.ExitCode()
}

// output sends what a command prints. It never fails: without a caller, the output is dropped and the command continues.
type output struct {
	frames *remote.Writer
	kind   remote.Kind
}

func (o output) Write(p []byte) (int, error) {
	_ = o.frames.Send(o.kind, p)
	return len(p), nil
}

// environment is cairnd's own, which has the owner's proxy, without what init has set for cairnd alone.
func environment() []string {
	return slices.DeleteFunc(os.Environ(), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return slices.Contains([]string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "GOMEMLIMIT", "GOGC"}, name)
	})
}

var commandWord = regexp.MustCompile(`^[a-z][a-z-]{0,15}$`)

// commandName returns the first words of a command line. Viewers read the log, and further arguments may hold secrets.
func commandName(args []string) string {
	n := 0
	for n < min(len(args), 2) && commandWord.MatchString(args[n]) {
		n++
	}
	return strings.Join(args[:n], " ")
}
