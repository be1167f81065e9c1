package waves

import (
	"cmp"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// answering is how long a site that is online may take to say that it has its order.
	answering = 15 * time.Minute
	// silence is how long a site may be away for its restart: three tries of ten minutes, and their boots.
	silence = 45 * time.Minute
	// lasting is how long a new error must last until the site has failed. A boot has errors that pass.
	lasting = 10 * time.Minute
	// leastWatch is how long new errors count after a site is done, if the soak is shorter. Later ones have other causes.
	leastWatch = 30 * time.Minute
	maxExcused = 16
)

func (r *run) upgradeTask(hold bool) fleet.Task {
	return fleet.Task{Target: r.Spec.Version, Attempt: r.Spec.Attempt, Hold: hold, Downgrade: r.Spec.Downgrade}
}

func (r *run) bundleTask(hold bool) fleet.Task {
	return fleet.Task{Target: r.Spec.Bundle, Attempt: r.Spec.Attempt, Hold: hold}
}

// upgraded reports whether a site runs the Rollout's release, if that has one. Its bundle comes after that, because it may have new keys.
func (r *run) upgraded(m *member) bool {
	p := m.Status.Answers.Upgrade
	return r.Spec.Version == "" || p.Answers(r.upgradeTask(false)) && p.Phase == fleet.PhaseDone
}

// progress returns the site's answer to this Rollout, which may be zero.
func (r *run) progress(m *member) fleet.Progress {
	p, task := m.Status.Answers.Upgrade, r.upgradeTask(false)
	if r.Spec.Bundle != "" && r.upgraded(m) {
		p, task = m.Status.Answers.Bundle, r.bundleTask(false)
	}
	if p.Answers(task) {
		return p
	}
	return fleet.Progress{}
}

// order gives a site its turn, or takes back one that has not begun.
func (r *run) order(m *member, open bool) {
	begun := m.turn.Phase != "" && m.turn.Phase != fleet.PhasePreparing
	switch {
	case open && !m.hasTurn() && m.online():
		r.begin(m, r.now)
		r.judge(m)
	case !open && !begun && r.progress(m).Phase == "":
		m.turn = fleet.Turn{}
	}
	// A site that was offline at its turn gets the order only after its first report, which tells the errors that it had before.
	hold := !m.hasTurn() || !open && !begun
	if r.Spec.Version != "" {
		m.Order.Upgrade = r.upgradeTask(hold)
	}
	if r.Spec.Bundle != "" {
		m.Order.Bundle, m.BundleIn = r.bundleTask(hold || !r.upgraded(m)), r.Metadata.Namespace
	}
	if m.hasTurn() {
		m.Turns = append(m.Turns, m.turn)
	}
}

func (r *run) begin(m *member, since time.Time) {
	excused := errorCodes(m.Status)
	m.turn = fleet.Turn{Rollout: r.id, Target: r.target, Attempt: r.Spec.Attempt, Since: since, Excused: excused[:min(len(excused), maxExcused)]}
}

// judge brings the turn of a site up to date.
func (r *run) judge(m *member) {
	if !m.hasTurn() {
		return
	}
	t, p := &m.turn, r.progress(m)
	if t.Attempt != r.Spec.Attempt {
		if t.Attempt = r.Spec.Attempt; t.State != fleet.TurnDone {
			r.begin(m, t.Since) // it keeps its wave
			t.Retried = r.now
		}
	}
	t.Phase = cmp.Or(p.Phase, t.Phase)
	if t.Phase == fleet.PhaseDone && t.Done.IsZero() {
		t.Done = r.now
	}
	if m.online() {
		r.watch(t, m.Status)
	}
	t.State, t.Message = r.verdict(m, p)
}

// watch notes which errors of a site the Rollout may have caused.
func (r *run) watch(t *fleet.Turn, s *fleet.SiteStatus) {
	if t.Broken {
		return
	}
	if t.Phase == fleet.PhasePreparing && s.SeesCluster {
		now := errorCodes(s)
		t.Excused = slices.DeleteFunc(slices.Clone(t.Excused), func(c problem.Code) bool { return !slices.Contains(now, c) })
	}
	switch {
	case t.Done.IsZero() || newError(t, s) == "":
		t.Troubled = time.Time{}
	case !t.Troubled.IsZero():
		t.Broken = r.now.Sub(t.Troubled) >= lasting
	case r.watched(t, r.now):
		t.Troubled = r.now
	}
	if t.Broken {
		t.Message = "it has turned unhealthy: " + string(newError(t, s))
	}
}

// watched reports whether a moment is soon after a site was done.
func (r *run) watched(t *fleet.Turn, moment time.Time) bool {
	return moment.Sub(t.Done) < max(r.soak, leastWatch)
}

func (r *run) verdict(m *member, p fleet.Progress) (fleet.TurnState, string) {
	t := &m.turn
	said := p.Message
	if p.Phase == "" { // as after its restart
		said = t.Message
	}
	waited := r.now.Sub(cmp.Or(t.Retried, t.Since))
	switch {
	case t.Broken:
		return fleet.TurnFailed, t.Message
	case t.Phase == fleet.PhaseFailed:
		return fleet.TurnFailed, said
	case t.Phase == fleet.PhaseRefused:
		return fleet.TurnRefused, said
	case !m.online():
		return r.absence(m)
	case t.Phase == fleet.PhaseDone && t.Troubled.IsZero():
		return fleet.TurnDone, said
	case t.Phase == "" && waited >= answering:
		return fleet.TurnLate, "it does not answer its order"
	}
	if !t.Troubled.IsZero() {
		said = "it is done, but has the new error " + string(newError(t, m.Status))
	}
	if waited >= r.timeout {
		return fleet.TurnLate, said
	}
	return fleet.TurnRunning, said
}

// absence judges a site that is offline. One that left soon after it was done is no proof that the target works.
func (r *run) absence(m *member) (fleet.TurnState, string) {
	const away = "it has begun, and is not back yet"
	switch t, left := &m.turn, m.Status.Since; {
	case t.Phase == fleet.PhaseDone && !r.watched(t, left):
		return fleet.TurnDone, t.Message
	case t.Phase == fleet.PhaseDone:
		return fleet.TurnOffline, "it was done"
	case t.Phase != fleet.PhaseApplying:
		return fleet.TurnOffline, ""
	case r.now.Sub(left) >= silence:
		return fleet.TurnFailed, "it has been silent since it began"
	case r.now.Sub(cmp.Or(t.Retried, t.Since)) >= r.timeout:
		return fleet.TurnLate, away
	}
	return fleet.TurnRunning, away
}

func errorCodes(s *fleet.SiteStatus) (codes []problem.Code) {
	for _, p := range s.Problems {
		if p.Severity == problem.Error && !slices.Contains(codes, p.Code) {
			codes = append(codes, p.Code)
		}
	}
	return codes
}

// newError returns the first error of a site that is not excused, or "".
func newError(t *fleet.Turn, s *fleet.SiteStatus) problem.Code {
	for _, p := range s.Problems {
		if p.Severity == problem.Error && !slices.Contains(t.Excused, p.Code) {
			return p.Code
		}
	}
	return ""
}
