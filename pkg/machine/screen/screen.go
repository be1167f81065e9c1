// Package screen shows the machine's status to the people in the shop: green or red, what to do, and what their support will ask for.
//
// It judges nothing itself. The verdict is that of `cairnctl status`, which asks the store, the API server and the name servers. That
// is too much to do every few seconds, so the screen watches the cheap part of the status, and asks for all of it when that changes.
package screen

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// interval is the time between two reads of the cheap status.
	interval = 10 * time.Second
	// maxAge is how long the full status is shown at most. After a change it is read more often, because more changes follow.
	maxAge = 5 * time.Minute
	// statusTimeout is longer than all time limits of `cairnctl status` together.
	statusTimeout = 45 * time.Second
)

// Display is where the screen appears.
type Display interface {
	// Present reports whether there is a display now. Its driver may be loaded late.
	Present() bool
	// Draw replaces what the display shows.
	Draw(text string) error
}

// Options configure Run. All but SupportText are required.
type Options struct {
	Display Display
	// Cheap returns the part of the status that costs next to nothing, with its problems.
	Cheap func(context.Context) (status.Status, error)
	// Full returns the status with its Verdict, as `cairnctl status` shows it.
	Full        func(context.Context) (status.Status, error)
	SupportText string // cairn.health.support_text
	Log         *slog.Logger
}

// screen is what Run remembers.
type screen struct {
	Options
	summary string        // of the last cheap status
	full    status.Status // the last one
	read    time.Time     // when full was read
	changed time.Time     // when the summary or the verdict last changed
	shown   string
	failure string // the last one of Draw
}

// Run keeps the screen up to date until ctx ends. It draws only when the text changes, and asks for no status while there is no display.
func Run(ctx context.Context, o Options) {
	s := screen{Options: o}
	for {
		if o.Display.Present() {
			s.refresh(ctx)
			if ctx.Err() == nil { // otherwise the status only says that this process ends
				s.draw()
			}
		}
		if retry.Pause(ctx, interval) != nil {
			return
		}
	}
}

// refresh reads the full status if the cheap one has changed, or if the full one is too old.
func (s *screen) refresh(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	now := time.Now()
	cheap, err := s.Cheap(ctx)
	summary := fmt.Sprint(err == nil, cheap.Problems.Of(problem.Error).Codes(), cheap.Trial != nil, cheap.Interfaces, address(cheap), cheap.Hub.Waits())
	if summary != s.summary {
		s.summary, s.changed = summary, now
	}
	// The pauses double for as long as nothing changes.
	if now.Sub(s.read) < min(s.read.Sub(s.changed), maxAge) {
		return
	}
	full, err := s.Full(ctx)
	if err != nil {
		full = cheap
		full.Conclude(now, problem.StatusIncomplete.New("", "the status is unknown: %v", err))
	}
	if s.full.Verdict != nil && s.full.Verdict.Healthy != full.Verdict.Healthy {
		s.changed = now
	}
	s.full, s.read = full, now
}

// draw shows the page if it has changed. It logs a failure once, and tries again at the next call.
func (s *screen) draw() {
	text := page(s.full, s.SupportText)
	if text == s.shown {
		return
	}
	err := s.Display.Draw(text)
	if err == nil {
		s.shown, s.failure = text, ""
		return
	}
	if err.Error() != s.failure {
		s.Log.Warn("cannot draw the status screen", "error", err)
	}
	s.shown, s.failure = "", err.Error()
}
