package waves

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// maxStragglers bounds the sites that a status names.
const maxStragglers = 20

// tell writes the status.
func (r *run) tell(phase fleet.RolloutPhase, why string) {
	s := &r.Status
	s.ObservedGeneration, s.Phase, s.Waves, s.Sites = r.Metadata.Generation, phase, nil, nil
	stragglers := map[fleet.TurnState][]fleet.Straggler{}
	for i, wave := range r.waves {
		open := i <= s.Passed
		s.Waves = append(s.Waves, r.tally(wave, open))
		for _, m := range wave {
			if state := m.state(open); state != fleet.TurnDone && state != fleet.TurnWaiting {
				stragglers[state] = append(stragglers[state], fleet.Straggler{Name: m.Name, State: state, Message: m.turn.Message})
			}
		}
	}
	for _, state := range fleet.TurnStates() {
		some := stragglers[state]
		slices.SortFunc(some, func(a, b fleet.Straggler) int { return cmp.Compare(a.Name, b.Name) })
		s.Sites = append(s.Sites, some[:min(len(some), maxStragglers-len(s.Sites))]...)
	}
	s.Summary = r.summary(why)
	s.Conditions = []fleet.Condition{
		r.condition("Ready", phase == fleet.RolloutDone), r.condition("Stalled", phase == fleet.RolloutStopped),
		r.condition("Reconciling", phase != fleet.RolloutDone && phase != fleet.RolloutStopped),
	}
}

func (r *run) summary(why string) string {
	parts := []string{r.Status.Total().String()}
	if why != "" {
		parts = append(parts, why)
	}
	if r.taken > 0 {
		parts = append(parts, fmt.Sprintf("%d more follow another Rollout, such as %s", r.taken, r.takenBy))
	}
	return strings.Join(parts, "; ")
}

func (r *run) condition(kind string, is bool) fleet.Condition {
	c := fleet.Condition{Type: kind, Status: "False", Reason: r.Status.Phase, Message: r.Status.Summary, Since: r.now}
	if is {
		c.Status = "True"
	}
	for _, before := range r.Status.Conditions {
		if before.Type == kind && before.Status == c.Status {
			c.Since = before.Since
		}
	}
	return c
}
