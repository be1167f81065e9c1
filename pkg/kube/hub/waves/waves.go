// Package waves decides whose turn it is in a Rollout. Decide asks nobody and writes nothing, so its tests are whole rollouts on paper.
// pkg/fleet/DESIGN.md explains the rules.
//
//	waves    which Rollout has a site, and when a wave opens
//	assign   which wave a site is in
//	turn     how far one site is
//	status   what a Rollout says of itself
package waves

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// Site is a site that can take orders.
type Site struct {
	fleet.Metadata
	Status *fleet.SiteStatus // Decide only reads it

	// Decide writes these. The caller keeps Turns in the site's status.
	Order fleet.Order
	Turns []fleet.Turn
	// BundleIn is the namespace of the Order's bundle.
	BundleIn string

	upgradedBy, bundledBy string // the IDs of Rollouts
}

func (s *Site) online() bool {
	return s.Status.State == fleet.Healthy || s.Status.State == fleet.Unhealthy
}

// Decide gives each Rollout a new status, and each site its Order and Turns. It changes no map or slice in place.
func Decide(rollouts []*fleet.Rollout, sites []*Site, hasBundle func(namespace, name string) bool, now time.Time) {
	now = now.UTC().Truncate(time.Second)
	for _, r := range slices.SortedFunc(slices.Values(rollouts), precedence) {
		run := newRun(r, now)
		run.lacksBundle = r.Spec.Bundle != "" && !hasBundle(r.Metadata.Namespace, r.Spec.Bundle)
		run.decide(sites)
	}
}

// precedence puts head office's Rollouts before those of a region, and older ones before later ones.
func precedence(a, b *fleet.Rollout) int {
	rank := func(r *fleet.Rollout) int {
		if r.Metadata.Namespace == fleet.Everywhere {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Metadata.Created.Compare(b.Metadata.Created), cmp.Compare(a.ID(), b.ID()))
}

// run is one decision for one Rollout.
type run struct {
	*fleet.Rollout
	id, target    string
	now           time.Time
	soak, timeout time.Duration
	lacksBundle   bool

	waves   [][]*member
	taken   int    // sites that it selects, and that follow another Rollout
	takenBy string // one of those Rollouts
}

func newRun(r *fleet.Rollout, now time.Time) *run {
	soak, _ := time.ParseDuration(r.Spec.Soak) // the API server has checked both
	timeout, _ := time.ParseDuration(r.Spec.Timeout)
	return &run{Rollout: r, id: r.ID(), target: r.Spec.Target(), now: now, soak: soak, timeout: timeout}
}

func (r *run) decide(sites []*Site) {
	if plan := r.plan(); r.Status.Plan != plan {
		r.Status.Plan, r.Status.Passed, r.Status.Ended = plan, 0, time.Time{}
	}
	members, err := r.assign(sites)
	phase, why := fleet.RolloutStopped, fmt.Sprint(err)
	if err == nil {
		phase, why = r.advance()
	}
	halted := phase == fleet.RolloutStopped || phase == fleet.RolloutPaused || r.lacksBundle
	for _, m := range members {
		r.order(m, !halted && m.wave <= r.Status.Passed)
	}
	r.tell(phase, why)
}

func (r *run) plan() string {
	text, _ := json.Marshal([]any{r.target, r.Spec.Selector, r.Spec.Waves}) // it has only texts
	return fmt.Sprintf("%.8x", sha256.Sum256(text))
}

// advance passes the waves that have ended and soaked. It returns the phase, and what the Rollout waits for.
func (r *run) advance() (fleet.RolloutPhase, string) {
	if why := r.stopped(); why != "" {
		r.Status.Ended = time.Time{} // what is tried again soaks again
		return fleet.RolloutStopped, why
	}
	if r.Spec.Pause {
		return fleet.RolloutPaused, "paused"
	}
	if r.lacksBundle {
		return fleet.RolloutWaiting, "its namespace has no Bundle of that name"
	}
	if !anyIn(r.waves) {
		return fleet.RolloutWaiting, "it selects no site"
	}
	for s := &r.Status; s.Passed < len(r.waves); s.Passed, s.Ended = s.Passed+1, (time.Time{}) {
		if phase, why := r.holdUp(s.Passed); phase != "" {
			return phase, fmt.Sprintf("wave %d of %d %s", s.Passed+1, len(r.waves), why)
		}
	}
	return fleet.RolloutDone, ""
}

// stopped returns why failures have stopped the Rollout, or "".
func (r *run) stopped() string {
	failed, willing := 0, 0
	for i, wave := range r.waves {
		t := r.tally(wave, false)
		failed, willing = failed+t[fleet.TurnFailed], willing+counted(t)
		switch {
		case i != r.Status.Passed || len(wave) == 0:
		case 2*t[fleet.TurnFailed] > counted(t):
			return fmt.Sprintf("stopped: most of wave %d has failed", i+1)
		case counted(t) == 0 && r.Spec.Waves[i].Selector != nil:
			return fmt.Sprintf("stopped: all sites of wave %d refuse it", i+1)
		}
	}
	if willing == 0 && anyIn(r.waves) {
		return "stopped: all sites refuse it"
	}
	if failed > r.Spec.MaxFailed {
		return fmt.Sprintf("stopped: maxFailed is %d", r.Spec.MaxFailed)
	}
	return ""
}

// holdUp returns what keeps the wave with that index from being passed, or no phase.
func (r *run) holdUp(i int) (fleet.RolloutPhase, string) {
	t := r.tally(r.waves[i], true)
	switch {
	case counted(t) == 0 && r.Spec.Waves[i].Selector != nil: // a misspelt label must not skip the pilot
		return fleet.RolloutWaiting, "selects no site"
	case counted(t) == 0:
		return "", ""
	case t[fleet.TurnRunning]+t[fleet.TurnWaiting] > 0:
		return fleet.RolloutRunning, "is running"
	case 2*t[fleet.TurnDone] < counted(t):
		return fleet.RolloutWaiting, "waits until half of its sites are done"
	case !anyIn(r.waves[i+1:]):
		return "", ""
	}
	if r.Status.Ended.IsZero() { // a plan that begins anew does not soak again what has soaked
		for _, m := range r.waves[i] {
			if m.turn.Done.After(r.Status.Ended) {
				r.Status.Ended = m.turn.Done
			}
		}
	}
	if until := r.Status.Ended.Add(r.soak); r.now.Before(until) {
		return fleet.RolloutSoaking, "soaks until " + until.Format("2006-01-02 15:04 MST")
	}
	return "", ""
}

// tally counts a wave. In one that is open, a site that is not there for its order counts as offline.
func (r *run) tally(wave []*member, open bool) fleet.Tally {
	t := fleet.Tally{}
	for _, m := range wave {
		t[m.state(open)]++
	}
	return t
}

func anyIn(waves [][]*member) bool {
	return slices.ContainsFunc(waves, func(wave []*member) bool { return len(wave) > 0 })
}

func counted(t fleet.Tally) int { return t.Sites() - t[fleet.TurnRefused] }
