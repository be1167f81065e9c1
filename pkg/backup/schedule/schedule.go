// Package schedule decides when a machine sends a backup, and keeps track of what has left it. cairnd links this package, so it
// makes no backup itself: a short-lived child does, `cairnctl backup send`, which a person can run too.
//
// The processes share three files. The Record is on the data disk, and changes once for each backup. The last failure and the Lock
// are in memory, so a target that is away does not wear the flash.
package schedule

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// lookInterval is the longest wait. Timers do not follow the wall clock, which may jump.
	lookInterval = time.Minute
	// firstRetry is the wait after a failure. It doubles up to lastRetry.
	firstRetry = 15 * time.Second
	lastRetry  = time.Hour
	// settleLimit is how long the first backup waits for the machine. One that never settles needs its backups most.
	settleLimit    = 10 * time.Minute
	settleInterval = 2 * time.Second
	// startDivisor makes of the machine's offset a wait of up to 30 seconds after its start. Many machines start at once when the power
	// returns, or when they get a new configuration.
	startDivisor = 30
)

// Scheduler sends a machine's backups when they are due.
type Scheduler struct {
	Machine Machine
	// Send sends one backup, and updates the Record. It returns ErrRunning if another run holds the Lock.
	Send func(context.Context) error
	// Settled reports whether the machine has finished starting.
	Settled func() bool
	Log     *slog.Logger
}

// Run works until ctx ends. It returns at once if no backups are scheduled. It makes up for missed backups with a single one.
func (s Scheduler) Run(ctx context.Context) {
	if !s.Machine.Config.HasTarget() || s.Machine.next(time.Now()).IsZero() {
		return
	}
	settling, cancel := context.WithTimeout(ctx, settleLimit)
	_ = retry.Poll(settling, settleInterval, func(context.Context) bool { return s.Settled() }) // after the limit it goes on anyway
	cancel()
	_ = retry.Pause(ctx, s.Machine.offset()/startDivisor) // the loop's condition looks at ctx
	backoff := firstRetry
	for ctx.Err() == nil {
		wait := lookInterval
		switch st := s.Machine.Status(time.Now()); {
		case st.Running || st.NothingToSend:
		case !st.Due:
			wait, backoff = min(wait, time.Until(st.Next)), firstRetry
		default:
			s.attempt(ctx)
			// This wait also follows a success, so that a child which records nothing cannot run in a loop.
			wait = min(backoff, time.Until(s.Machine.next(time.Now())))
			backoff = min(2*backoff, lastRetry)
		}
		_ = retry.Pause(ctx, wait) // the loop's condition looks at ctx
	}
}

// attempt sends a backup. It notes a failure, because a child that was killed could not.
func (s Scheduler) attempt(ctx context.Context) {
	err := s.Send(ctx)
	if err == nil || ctx.Err() != nil || errors.Is(err, ErrRunning) {
		return
	}
	s.Log.Error("the backup failed", "target", s.Machine.Config.Target(), "error", errors.Join(err, s.Machine.Failed(err, time.Now())))
}
