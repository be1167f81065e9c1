// Package timerslack lets the kernel delay the timers of an idle process, so that one wake-up serves many of them.
//
// An idle control plane has some 300 timers a second, and waking up for them is most of its processor time. Slack does not delay a
// process that input wakes up. See PR_SET_TIMERSLACK(2const) and proc_pid_timerslack_ns(5).
package timerslack

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// Idle is for a process with little to do. Go's scheduler sleeps for microseconds, so a busy process needs Usual.
	Idle = 50 * time.Millisecond
	// Usual is the kernel's default.
	Usual = 50 * time.Microsecond
)

// Set sets the slack of all threads of this process. It needs CAP_SYS_NICE. New threads and child processes inherit the slack, so a
// process that starts containers must not call it.
func Set(slack time.Duration) error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return fmt.Errorf("set timer slack: %w", err)
	}
	for _, thread := range threads {
		err := os.WriteFile("/proc/"+thread.Name()+"/timerslack_ns", strconv.AppendInt(nil, slack.Nanoseconds(), 10), 0)
		ended := errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH)
		if err != nil && !ended {
			return fmt.Errorf("set timer slack: %w", err)
		}
	}
	return nil
}

// Follow sets Idle or Usual. It ignores a failure, which costs only processor time.
func Follow(idle bool) {
	slack := Usual
	if idle {
		slack = Idle
	}
	_ = Set(slack)
}
