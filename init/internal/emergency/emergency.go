// Package emergency shows on the console why a boot failed: which phase, what went wrong, and what the owner can do.
//
// The machine starts again by itself after a while, because nobody may be near. A cause outside of it (a slow disk, a
// late cable) may be gone by then. A slot on trial is rolled back by GRUB once its tries are used up.
package emergency

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/cairn-os/cairn/init/internal/feeder"
	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/sequence"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
)

// RestartAfter is how long the screen stays. It is shorter for a slot on trial: nobody needs to do anything, and the
// shop needs its old version back soon.
const (
	RestartAfter      = time.Minute
	TrialRestartAfter = 10 * time.Second
)

// unattended is a failure that needs no person.
type unattended interface {
	error
	advice() string // says what happens next
}

// OnTrial is the failure of a slot on trial.
type OnTrial struct {
	Err       error
	TriesLeft int // boots after this one
}

func (e OnTrial) Error() string { return e.Err.Error() }

// Unwrap returns the failure.
func (e OnTrial) Unwrap() error { return e.Err }

func (e OnTrial) advice() string {
	const back = "Nothing. This version was on trial, and the old one comes back by itself"
	switch e.TriesLeft {
	case 0:
		return back + " with the next start."
	case 1:
		return back + ", after one more try."
	}
	return fmt.Sprintf("%s, after %d more tries at most.", back, e.TriesLeft)
}

// Replaced is the failure of a damaged confirmed slot. The machine tries the other slot next.
type Replaced struct {
	Err error
	By  string // the other slot
}

func (e Replaced) Error() string { return e.Err.Error() }

// Unwrap returns the failure.
func (e Replaced) Unwrap() error { return e.Err }

func (e Replaced) advice() string {
	return fmt.Sprintf("Nothing. The release in slot %s is tried next. %s", e.By, newDisk)
}

// newDisk is the advice for a damaged system. An image also holds an empty data partition, so it must not go to the old disk.
const newDisk = "If restarts do not help, start from a USB drive and run `cairnctl install`, which keeps the data. " +
	"Writing the image to this disk erases the machine's data."

// advice says for each phase what the owner can do.
var advice = map[string]string{
	"boot entry": "The kernel command line from GRUB is incomplete. " + newDisk,
	"boot disk":  "Check that the disk or card is plugged in and works.",
	"verity":     "The system partition was damaged or changed. " + newDisk,
	"root":       "The system partition cannot be read. " + newDisk,
	"switch":     "The system partition cannot be used. " + newDisk,
	"unlock":     "Type the recovery key when the machine asks for it after the restart. Without a key only a backup helps: writing the image to this disk erases the machine's data.",
	"format":     "Start from a USB drive with the release that wrote the data, or a newer one, and run `cairnctl install`, which keeps the data.",
	"encryption": "Check the cable and the Tang server, if the seed names one. Nothing is lost: the machine tries again.",
	"data":       "The data partition CAIRN_DATA cannot be used. Connect the disk to another machine and check it with e2fsck, or replace the disk. Nothing was formatted.",
	"config":     "Fix the configuration: on the card's first partition (CAIRN_SYS) in seed/config.yaml, or with ssh from another boot in /var/lib/cairn/config.yaml.",
	"etc":        "The system partition is incomplete. " + newDisk,
}

const noAdvice = "This should not happen. Write down the text above and report it. " + newDisk

// Screen returns the text for a failed stage.
func Screen(stage string, err error) string {
	phase, cause := "start", err
	if failed := (*sequence.Error)(nil); errors.As(err, &failed) {
		phase, cause = failed.Phase, failed.Err
	}
	todo, ok := advice[phase]
	if !ok {
		todo = noAdvice
	}
	if by := (unattended)(nil); errors.As(err, &by) {
		todo = by.advice()
	}
	var b strings.Builder
	b.WriteString("================ CAIRN CANNOT START ================\n")
	fmt.Fprintf(&b, "What failed: phase %q of %s\n", phase, stage)
	lines := strings.Split(strings.TrimSpace(cause.Error()), "\n")
	for i, line := range lines {
		label := "       Why: "
		if i > 0 {
			label = "            "
		}
		b.WriteString(label + line + "\n")
	}
	fmt.Fprintf(&b, "What to do: %s\n", todo)
	b.WriteString("====================================================")
	return b.String()
}

// Waiter shows the screen and waits.
type Waiter struct {
	Logf guard.Logf
	// Keyboards are the inputs on which a person may press Enter.
	Keyboards []io.Reader
	// Signals end the wait: Ctrl-Alt-Del or the power button.
	Signals <-chan os.Signal
	After   time.Duration // 0: RestartAfter, or TrialRestartAfter
	// Watchdog is fed during the wait; nil: none.
	Watchdog *feeder.Feeder
}

// after returns how long the screen stays. 0: until somebody asks for the restart.
func (w Waiter) after(line cmdline.Line, err error) time.Duration {
	if how, _ := line.Get("cairn.emergency"); how == "wait" {
		return 0
	}
	if w.After != 0 {
		return w.After
	}
	if errors.As(err, new(unattended)) {
		return TrialRestartAfter
	}
	return RestartAfter
}

// Wait prints the screen and returns when the machine must restart. With cairn.emergency=wait on the command line it
// waits until somebody asks for that.
func (w Waiter) Wait(ctx context.Context, line cmdline.Line, stage string, err error) {
	for text := range strings.SplitSeq(Screen(stage, err), "\n") {
		w.Logf("%s", text)
	}
	var expired <-chan time.Time
	if after := w.after(line, err); after == 0 {
		w.Logf("Press Enter or Ctrl-Alt-Del to restart.")
	} else {
		timer := time.NewTimer(after)
		defer timer.Stop()
		expired = timer.C
		// If this screen hangs, the watchdog restarts the machine.
		w.Watchdog.EndAfter(after + feeder.Timeout)
		w.Logf("The machine restarts in %v, or when Enter or Ctrl-Alt-Del is pressed.", after)
	}
	select {
	case <-ctx.Done():
	case <-expired:
	case <-w.Signals:
	case <-enter(w.Keyboards):
	}
	w.Logf("restarting")
}

// enter returns a channel that gets a value when somebody presses Enter.
func enter(keyboards []io.Reader) <-chan struct{} {
	pressed := make(chan struct{}, len(keyboards))
	for _, keyboard := range keyboards {
		go func() {
			if n, err := keyboard.Read(make([]byte, 1)); err == nil && n > 0 {
				pressed <- struct{}{}
			}
		}()
	}
	return pressed
}
