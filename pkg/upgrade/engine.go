package upgrade

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/drivers"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/upgrade/health"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Errors that callers tell apart.
var (
	// ErrRefused says that the machine must not do this now. Nothing was changed.
	ErrRefused = errors.New("upgrade refused")
	// ErrCurrent says that there is nothing to do: the release runs already.
	ErrCurrent = errors.New("this version runs already")
	// ErrMedium says that the disk does not give back what was written to it.
	ErrMedium = errors.New("the disk does not hold what was written to it")
	// ErrNotPrepared says that the inactive slot does not hold the wanted version: Run writes it.
	ErrNotPrepared = errors.New("the inactive slot is not prepared")
	// ErrNoDirectory says that the machine has no release directory to upgrade from.
	ErrNoDirectory = errors.New("no release directory is configured: set cairn.upgrade.source, or name one with --source or in an Upgrade's spec.source")
)

// Running is what the machine runs now.
type Running struct {
	release.Info
	Target string // "amd64"
	Slot   slot.Slot
	Boot   string // ID of this boot
	// Stray says that the boot selector started this slot because the confirmed one is damaged.
	Stray bool
	// Live says that the slots are in memory.
	Live bool
}

// rolledBack reports whether the running release has failed its trial, and only runs until the restart.
func (r Running) rolledBack(slots slot.State) bool {
	return slots.Confirmed == r.Slot.Other() && slots.Trial != r.Slot && !r.Stray
}

// Host is the machine below Kubernetes: init, and what the kernel left.
type Host interface {
	// Announce prints a line on the console.
	Announce(ctx context.Context, line string)
	// Deadline returns the time left until init ends the trial by itself.
	Deadline(ctx context.Context) (time.Duration, error)
	// Confirmed tells init that the running release stays, and removes what only an unconfirmed one needs. It may be called again.
	Confirmed(ctx context.Context) error
	// Reboot asks init for an orderly restart, and returns when that has begun.
	Reboot(ctx context.Context) error
	// KernelPanic returns the first line of the newest kernel crash since then; "" without one.
	KernelPanic(since time.Time) string
	// WatchdogReset reports whether the hardware watchdog caused the last restart.
	WatchdogReset(ctx context.Context) bool
}

// Services is what the machine runs and reaches: Kubernetes, its store and release directories.
type Services interface {
	// OpenDirectory opens a release directory; "" is the configured one. It returns nil if none is configured.
	OpenDirectory(url string) (Directory, error)
	// SnapshotStore keeps the state of the Kubernetes store for a rollback, and returns the snapshot's name; "" if this
	// machine has no store. An error stops the upgrade.
	SnapshotStore(ctx context.Context) (name string, err error)
	// Spare returns an error if the other servers cannot do without this machine now.
	Spare(ctx context.Context) error
	// Census counts the critical pods on this machine, by their names.
	Census(ctx context.Context) (map[string]int, error)
	// Judge judges the running release within the time left. Critical pods that the census before the upgrade has must be back.
	Judge(ctx context.Context, left time.Duration, before map[string]int, progress func(health.Progress)) (health.Verdict, error)
}

// Node is the machine's Node in the cluster; ownnode.Client is one.
type Node interface {
	Annotate(ctx context.Context, texts map[string]string) error
	Report(ctx context.Context, c ownnode.Condition) error
	Event(ctx context.Context, warning bool, reason, message string) error
	Drain(ctx context.Context, limit time.Duration) (ownnode.Drained, error)
	Uncordon(ctx context.Context) error
}

// Selector keeps which slot is confirmed and which is on trial, in the boot selector's state; *bootloader.Store is one.
type Selector interface {
	Read() (slot.State, error)
	Arm(trial slot.Slot, tries int) (slot.State, error)
	Confirm(running slot.Slot) (slot.State, error)
	RollBack() (slot.State, error)
	Adopt(running slot.Slot) (slot.State, error)
	Repair(running slot.Slot) (slot.State, error)
	Report() (slot.Report, error)
	WriteReport(slot.Report) error
}

// Engine does the steps of an upgrade up to the restart. Only one of its methods may run at a time.
type Engine struct {
	Running    Running
	Selector   Selector
	History    *history.Store
	Slots      Slots
	Directory  Directory  // nil: only Finish, Back and Cancel work
	Neighbours Neighbours // nil: the machine downloads everything itself
	Host       Host       // nil: nothing is announced, and requests must have NoReboot or Prepare
	Services   Services   // nil: the machine has none
	Node       Node       // nil: the machine is no node of Kubernetes
	Tries      int        // how often a new release may boot before it must be confirmed; 0: slot.DefaultTries
	// DataDisk returns the space on the data partition; nil: there is enough.
	DataDisk func() (Space, error)
	// Drivers finds the drivers that the machine uses; nil: it uses none.
	Drivers *drivers.Machine
	// Seal makes the TPM release the data partition's key to a slot. It gets the image of the slot's boot partition, as the signed
	// manifest has it. nil: the machine has no such key.
	Seal func(ctx context.Context, s slot.Slot, bootImage []byte) error
	// Progress is told of each step's begin, and of each percent of the slot; nil: nobody looks on.
	Progress func(Progress)
	Log      *slog.Logger
}

// Request is what somebody wants.
type Request struct {
	Version  string `json:"version,omitempty"`   // "" for the newest of the channel
	Source   string `json:"source,omitempty"`    // a release directory; "" for the configured one
	NoReboot bool   `json:"no_reboot,omitempty"` // stop after the step arm: the next start is the trial, whenever that is
	Prepare  bool   `json:"prepare,omitempty"`   // stop after the step verify; Restart does the rest
	Restart  bool   `json:"restart,omitempty"`   // into what was prepared; no release directory is needed
	// DropDrivers are modules, driver sets, or "all": the release may lack them though the machine uses them.
	DropDrivers []string `json:"drop_drivers,omitempty"`

	// ByItself says that the machine wants it, and no person: it does not take up what an operator has cancelled, and does not
	// restart while the other servers need it.
	ByItself bool `json:"-"`
	// Order is the ID of the cluster's order that it answers, if any.
	Order string `json:"-"`
	// DrainLimit is how long the drain may take; 0: usualDrain.
	DrainLimit time.Duration `json:"-"`

	origin origin
}

// Plan returns what Run would do, and changes nothing. It reads both slots to know what there is to download. A plan that
// is refused comes without an error: see Plan.Refused.
func (e Engine) Plan(ctx context.Context, q Request) (Plan, error) {
	r := e.newRun(q)
	err := r.makePlan(ctx)
	return r.plan, errors.Join(err, r.slot.close())
}

// Run upgrades, or resumes an upgrade that was interrupted. It returns nil when the last step that the request wants is
// done. Errors wrap ErrRefused or ErrCurrent if nothing was begun; after any other the next Run resumes the upgrade.
func (e Engine) Run(ctx context.Context, q Request) (Plan, error) {
	r := e.newRun(q)
	r.keepRequest()
	err := r.perform(ctx, checkStep)
	err = errors.Join(err, r.settleRequest(ctx, err))
	if err == nil {
		err = r.keepProblem(r.perform(ctx, q.steps()...))
	}
	return r.plan, errors.Join(err, r.slot.close())
}

// Finish does the steps that a Run with Prepare has left out. It needs no Directory, so it works with the network down. The
// slot is read back once more, and compared with the digests that were signed when it was written. The error wraps
// ErrNotPrepared if there is no such slot. A slot that is armed already needs only the drain and the restart.
func (e Engine) Finish(ctx context.Context, q Request) (Plan, error) {
	r := e.newRun(q)
	armed, err := r.recall()
	if err != nil {
		return r.plan, err
	}
	if !armed && q.origin == fromOperator { // it ends the hold, so that the restart still comes after a power cut
		if err := r.record(history.StepSnapshot); err != nil {
			return r.plan, err
		}
	}
	var all []step
	if !armed {
		all = slices.Concat([]step{verifyAgainStep}, armSteps)
	}
	if !q.NoReboot {
		all = append(all, leaveSteps...)
	}
	return r.plan, r.keepProblem(r.perform(ctx, all...))
}

// Back goes back to the release that ran before the running, confirmed one: it is still in the other slot. That release is
// tried as any other and must be confirmed. The running one goes into quarantine, or the channel would bring it again. The
// history tells that the other slot was not written since. The boot selector and dm-verity check the slot when it boots.
func (e Engine) Back(ctx context.Context, q Request) (Plan, error) {
	r := e.newRun(q)
	r.back = true
	if err := r.beginBack(); err != nil {
		return r.plan, err
	}
	bad := history.Quarantine{
		Version: r.plan.From.Version, Reason: history.Operator, Text: "went back to " + r.plan.To.Version, Attempt: r.attempt.ID, Time: time.Now(),
	}
	if err := e.History.AddQuarantine(bad); err != nil {
		return r.plan, r.keepProblem(err)
	}
	err := r.perform(ctx, slices.Concat(armSteps, leaveSteps)...)
	if err == nil {
		return r.plan, nil
	}
	if now, readErr := e.Selector.Read(); readErr != nil || now.Trial != slot.None {
		return r.plan, r.keepProblem(errors.Join(err, readErr)) // the trial may still begin
	}
	// The machine stays where it is: its release is not to blame, and there is nothing to resume.
	end := history.End{Verdict: history.Abandoned, Text: err.Error(), Time: time.Now()}
	if undo := errors.Join(e.History.Release(bad.Version), e.History.Close(r.attempt.ID, end)); undo != nil {
		err = fmt.Errorf("%w; take it back: %w", err, undo)
	}
	return r.plan, r.keepProblem(err)
}

// Cancel gives up the upgrade that was begun; text is an operator's reason. A slot that is armed and did not boot yet is
// disarmed. The error wraps ErrRefused if there is no upgrade, or if the new release runs on trial: that takes a rollback.
func (e Engine) Cancel(text string) error {
	asked, err := e.request()
	if asked != nil {
		err = e.abandonRequest(asked.Version, history.End{Reason: history.Operator, Text: text})
	}
	if err != nil {
		return err
	}
	st, found, err := e.History.State()
	if err != nil || !found && asked != nil {
		return err
	}
	if !found {
		return fmt.Errorf("cancel: %w: no upgrade is under way", ErrRefused)
	}
	now, err := e.Selector.Read()
	if err != nil {
		return fmt.Errorf("cancel: %w", err)
	}
	if now.Trial == e.Running.Slot {
		return fmt.Errorf("cancel: %w: version %s runs on trial now; roll back instead", ErrRefused, st.Version)
	}
	// First the history: if the power were cut the other way round, it would look as if a trial had failed.
	err = e.History.Close(st.Attempt, history.End{Verdict: history.Abandoned, Reason: history.Operator, Text: text, Time: time.Now()})
	if err != nil || now.Trial == slot.None {
		return err
	}
	if _, err := e.Selector.RollBack(); err != nil {
		return fmt.Errorf("cancel: %w", err)
	}
	return nil
}

// drain moves the pods to other machines and announces the outcome. Pods that stay, or an API server that does not answer,
// do not keep the machine from its restart: drain fails only when ctx ends.
func (e Engine) drain(ctx context.Context, limit time.Duration) error {
	if e.Node == nil {
		return nil
	}
	e.Host.Announce(ctx, fmt.Sprintf("moving pods to other machines, for %s at most", limit))
	d, err := e.Node.Drain(ctx, limit)
	if ctx.Err() != nil {
		return err
	}
	if err != nil {
		e.Host.Announce(ctx, fmt.Sprintf("%v; restarting all the same", err))
		return nil
	}
	e.Host.Announce(ctx, d.String())
	if !d.Alone {
		if err := e.Node.Event(ctx, len(d.Left) > 0, "DrainedToRestart", d.String()); err != nil {
			e.Log.Warn("no Event tells of the drain", "error", err)
		}
	}
	return nil
}

// print tells the log and the console of a step that has ended, as a boot prints its phases.
func (e Engine) print(ctx context.Context, version string, took history.StepTime, err error) {
	line := fmt.Sprintf("upgrade to %s: %s", version, took)
	if err != nil {
		line += fmt.Sprintf(" failed: %v", err)
	}
	e.Log.Info(line)
	if e.Host != nil {
		e.Host.Announce(ctx, line)
	}
}

// spare returns an error if the machine must not restart by itself now.
func (e Engine) spare(ctx context.Context) error {
	if err := e.Services.Spare(ctx); err != nil {
		return fmt.Errorf("the restart waits: %w", err)
	}
	return nil
}
