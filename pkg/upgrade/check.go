package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// makePlan finds out which release is wanted, whether the machine may go there, and what of it is in place. It writes nothing.
func (r *run) makePlan(ctx context.Context) error {
	if err := r.resolve(ctx); err != nil || r.plan.Current || len(r.plan.Refused) > 0 {
		return err
	}
	for _, im := range []struct {
		name string
		to   **image
	}{{release.BootImage, &r.slot.boot}, {release.RootImage, &r.slot.root}} {
		var err error
		if *im.to, err = r.open(ctx, im.name); err != nil || len(r.plan.Refused) > 0 {
			return err
		}
	}
	r.slot.guard = &guard{boot: r.slot.boot.dev, written: &r.slot.transfer.Written}
	for _, im := range []*image{r.slot.boot, r.slot.root} {
		if err := im.survey(ctx, r.slot.meter(im.Name, im.surveySize()).add); err != nil {
			return err
		}
		p := im.count()
		r.plan.Images = append(r.plan.Images, p)
		r.plan.Estimated = r.plan.Estimated || im.sizes == nil
		r.slot.transfer.Present += p.Present
		r.slot.todo += p.Zero + p.Reuse + p.Fetch
	}
	return nil
}

// open reads an image's lists and opens its partitions. The inactive slot is opened for writing; the running one never is.
func (r *run) open(ctx context.Context, name string) (*image, error) {
	m := r.manifest.Image(name)
	im, n, err := load(ctx, r.Directory, m, r.Running.Version)
	r.slot.transfer.Downloaded += n
	if err != nil {
		return nil, err
	}
	if im.dev, err = r.Slots.Open(r.plan.Slot, name, true); err != nil {
		return nil, err
	}
	if im.old, err = r.Slots.Open(r.Running.Slot, name, false); err != nil {
		return nil, errors.Join(err, im.dev.Close())
	}
	if m.Size < headSize {
		return im, fmt.Errorf("the %s image has %d bytes: the release is inconsistent", name, m.Size)
	}
	if size := im.dev.Size(); m.Size > size {
		r.refuse("the %s image has %d bytes and its partition %d: install this release anew instead", name, m.Size, size)
	}
	return im, nil
}

// resolve finds out which release is wanted, and whether the machine may go there.
func (r *run) resolve(ctx context.Context) error {
	version := r.request.Version
	if version != "" && version != r.Running.Version { // quarantine needs no network to refuse
		r.plan.To.Version = version
		if err := r.refuseVersion(version); err != nil || len(r.plan.Refused) > 0 {
			return err
		}
	}
	if r.Directory == nil {
		return ErrNoDirectory
	}
	channel, err := r.Directory.Channel(ctx)
	if err != nil {
		return fmt.Errorf("read the channel: %w", err)
	}
	if version == "" {
		version = channel.Version
	}
	r.plan.To.Version = version
	r.plan.Current = version == r.Running.Version
	if r.plan.Current {
		return nil
	}
	if err := r.refuseNow(version, channel); err != nil || len(r.plan.Refused) > 0 {
		return err
	}
	if r.manifest, err = r.Directory.Manifest(ctx, version); err != nil {
		return fmt.Errorf("read the manifest of %s: %w", version, err)
	}
	r.plan.To = r.manifest.Info
	r.refuseRelease(version)
	if len(r.plan.Refused) > 0 {
		return nil
	}
	return r.refuseLostDrivers(ctx)
}

// recall takes up the attempt that has prepared the slot, unless something is in its way now.
func (r *run) recall() (armed bool, err error) {
	st, found, err := r.History.State()
	if err != nil {
		return false, err
	}
	if !found || r.request.Version != "" && r.request.Version != st.Version {
		return false, notPrepared(r.request.Version)
	}
	a, found, err := r.History.Attempt(st.Attempt)
	if err != nil {
		return false, err
	}
	now, err := r.Selector.Read()
	if err != nil {
		return false, fmt.Errorf("read the boot selector's state: %w", err)
	}
	onTrial := now.Trial == r.plan.Slot && a.Slot == now.Trial
	armed = found && onTrial && st.WasArmed(now)
	if !armed && (!found || prepared(r.Running, now, st, a) == "") {
		return false, notPrepared(r.request.Version)
	}
	r.attempt, r.state, r.slot.transfer, r.plan.To, r.plan.Resumes = a, st, a.Transfer, a.To, a.ID
	r.request.Source = st.Source
	if r.request.Order != "" {
		r.attempt.Order = r.request.Order
	}
	if armed {
		return true, nil
	}
	if r.Directory != nil {
		r.refuseOld(st.Version, r.Directory.Floor())
	}
	if err := errors.Join(r.refuseVersion(st.Version), r.refuseState(st.Version)); err != nil {
		return false, err
	}
	return false, r.plan.refusal()
}

func notPrepared(version string) error {
	if version == "" {
		return ErrNotPrepared
	}
	return fmt.Errorf("upgrade to %s: %w", version, ErrNotPrepared)
}

// prepared returns the version that Finish would arm, as far as can be told without reading the slot; "" for none. The
// record of a way back has no images.
func prepared(running Running, now slot.State, st history.State, a history.Attempt) string {
	waits := st.Whole() && !st.WasArmed(now)
	itsUpgrade := a.ID == st.Attempt && len(a.Images) == 2
	fromHere := a.Slot == running.Slot.Other() && a.From.Version == running.Version
	if waits && itsUpgrade && fromHere {
		return st.Version
	}
	return ""
}

// beginBack finds out whether the other slot holds the release that ran before, and begins the attempt to go back.
func (r *run) beginBack() error {
	r.plan.To.Version = "the release before"
	if err := r.refuseState(""); err != nil {
		return err
	}
	if len(r.plan.Refused) == 0 {
		if err := r.findBefore(); err != nil {
			return err
		}
	}
	if err := r.plan.refusal(); err != nil {
		return err
	}
	if r.plan.Resumes != "" {
		end := history.End{Verdict: history.Abandoned, Text: "begun anew", Time: time.Now()}
		if err := r.History.Close(r.plan.Resumes, end); err != nil {
			return err
		}
	}
	var err error
	if r.attempt, err = r.History.Begin(history.Attempt{From: r.plan.From, To: r.plan.To, Slot: r.plan.Slot, Started: time.Now()}); err != nil {
		return err
	}
	return r.record(history.StepSnapshot)
}

// findBefore finds out what is in the other slot: the release before, if the last attempt brought the running one.
func (r *run) findBefore() error {
	st, found, err := r.History.State()
	if err != nil {
		return err
	}
	all, err := r.History.Attempts()
	if err != nil {
		return err
	}
	// Ways back that failed wrote nothing to the slot. An upgrade has counted its lists' bytes before it writes.
	wroteNothing := func(a history.Attempt) bool {
		return (a.Verdict == history.Abandoned || a.ID == st.Attempt) && a.Transfer.Downloaded == 0
	}
	for len(all) > 0 && wroteNothing(all[0]) {
		if all[0].ID == st.Attempt {
			found, r.plan.Resumes = false, st.Attempt
		}
		all = all[1:]
	}
	switch {
	case r.Running.Stray:
		r.refuse("slot %s is damaged: \"cairnctl upgrade\" writes it anew", r.plan.Slot)
		return nil
	case found:
		r.refuse("an upgrade to %s is under way: cancel it first", st.Version)
		return nil
	case len(all) == 0 || !r.cameBy(all[0]):
		r.refuse("slot %s is not known to hold the release that ran before: say which version you want with \"cairnctl upgrade --to\"", r.plan.Slot)
		return nil
	}
	r.plan.To = all[0].From
	return r.refuseVersion(r.plan.To.Version)
}

// cameBy reports whether attempt a has brought the running release.
func (r *run) cameBy(a history.Attempt) bool {
	return a.Verdict == history.Confirmed && a.To.Version == r.Running.Version && a.Slot == r.Running.Slot
}

func (r *run) refuse(format string, args ...any) {
	r.plan.Refused = append(r.plan.Refused, fmt.Sprintf(format, args...))
}

func (r *run) refuseOld(version, floor string) {
	if floor != "" && release.Compare(version, floor) < 0 {
		r.refuse("version %s is below %s, the oldest that the channel still allows", version, floor)
	}
}

// refuseNow looks at the machine's state and at what is known of the version.
func (r *run) refuseNow(version string, channel release.Channel) error {
	running := r.Running
	r.refuseOld(version, channel.Floor)
	if r.request.Version == "" && release.Compare(version, running.Version) < 0 {
		r.refuse("the channel's newest version, %s, is older than %s, which runs: say --to %s to go back", version, running.Version, version)
	}
	if err := errors.Join(r.refuseVersion(version), r.refuseState(version)); err != nil {
		return err
	}
	r.refuseFullDisk()
	return r.refuseCancelled(version)
}

// refuseCancelled leaves alone what an operator has cancelled, until a person or the cluster wants it.
func (r *run) refuseCancelled(version string) error {
	if !r.request.ByItself || r.request.origin == fromHistory || r.plan.Resumes != "" {
		return nil
	}
	all, err := r.History.Attempts()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(a history.Attempt) bool { return a.To.Version == version })
	if i >= 0 && all[i].Verdict == history.Abandoned && all[i].Reason == history.Operator {
		r.refuse("an operator cancelled the upgrade to %s: \"cairnctl upgrade\" takes it up again", version)
	}
	return nil
}

// refuseVersion looks at what the machine knows of the version.
func (r *run) refuseVersion(version string) error {
	q, found, err := r.History.InQuarantine(version)
	if err != nil {
		return err
	}
	if found {
		r.refuse("version %s is in quarantine because %s: see \"cairnctl upgrade quarantine\"", version, q.Reason)
	}
	return nil
}

// refuseState looks at what is under way.
func (r *run) refuseState(version string) error {
	running := r.Running
	now, err := r.Selector.Read()
	switch {
	case errors.Is(err, slot.ErrInvalid):
		r.refuse("the boot selector's state is damaged: reboot, it is repaired when the machine starts")
		return nil
	case err != nil:
		return fmt.Errorf("read the boot selector's state: %w", err)
	case running.Live:
		r.refuse("this system runs from memory: start it from a newer CD or server instead")
	case now.Trial == running.Slot:
		r.refuse("version %s is on trial itself: wait until it is confirmed, or roll back", running.Version)
	case now.Trial != slot.None:
		r.refuse("slot %s is armed already and starts at the next boot: reboot, or cancel that upgrade", now.Trial)
	case now.Confirmed != running.Slot && !running.Stray:
		r.refuse("slot %s runs and slot %s is the confirmed one: reboot first", running.Slot, now.Confirmed)
	}
	st, found, err := r.History.State()
	if err != nil {
		return err
	}
	if found && now.Trial == slot.None && st.WasArmed(now) {
		r.refuse("the trial of %s has ended and was not judged yet: try again in a minute, or cancel that upgrade", st.Version)
	}
	if found && st.Version == version {
		r.plan.Resumes = st.Attempt
	}
	return nil
}

// refuseRelease looks at what the release says of itself.
func (r *run) refuseRelease(version string) {
	m, running := r.manifest, r.Running
	if m.Version != version {
		r.refuse("the manifest of version %s is that of %s: the release directory is mixed up", version, m.Version)
	}
	if m.Target != running.Target {
		r.refuse("the release is for %s and this machine is %s", m.Target, running.Target)
	}
	if m.From != "" && release.Compare(running.Version, m.From) < 0 {
		r.refuse("version %s cannot be reached from %s directly: go to %s first", version, running.Version, m.From)
	}
	if release.KubernetesSkips(running.Kubernetes, m.Kubernetes) {
		r.refuse("Kubernetes cannot go from %s to %s in one step: only to the next minor version, and not back", running.Kubernetes, m.Kubernetes)
	}
	for _, name := range []string{release.BootImage, release.RootImage} {
		if !slices.ContainsFunc(m.Images, func(i release.Image) bool { return i.Name == name }) {
			r.refuse("the release has no %s image", name)
		}
	}
}
