package fleet

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// The resources of Rollouts and of Bundles in Group. A Bundle has a bundle.Signed as its data.
	RolloutResource, BundleResource = "rollouts", "bundles"
	// Everywhere is the namespace whose Rollouts select among the Sites of all namespaces. Any other Rollout selects among those of its own.
	Everywhere = "kube-system"
)

// Rollout brings sites to a release or a bundle, wave by wave. The hub's definitions.yaml explains its fields for `kubectl explain`.
type Rollout struct {
	Metadata RolloutMetadata `json:"metadata"`
	Spec     RolloutSpec     `json:"spec"`
	Status   RolloutStatus   `json:"status,omitzero"`
}

// RolloutMetadata adds what decides between two Rollouts, and whether a status is current.
type RolloutMetadata struct {
	Metadata   `json:",inline"`
	Generation int64     `json:"generation,omitempty"`
	Created    time.Time `json:"creationTimestamp,omitzero"`
}

// ID returns NAMESPACE/NAME.
func (r Rollout) ID() string { return r.Metadata.Namespace + "/" + r.Metadata.Name }

// Judged reports whether the status is about the present spec.
func (r Rollout) Judged() bool { return r.Status.ObservedGeneration == r.Metadata.Generation }

// Scope says in words which sites it selects.
func (r Rollout) Scope() string {
	text := cmp.Or(r.Spec.Selector.String(), "all")
	if r.Metadata.Namespace != Everywhere {
		text += " in the namespace " + r.Metadata.Namespace
	}
	return text
}

// RolloutSpec is what the hub's users want. The API server has checked it, and has filled in its defaults.
type RolloutSpec struct {
	Selector  *Selector `json:"selector,omitempty"` // nil: all
	Version   string    `json:"version,omitempty"`
	Bundle    string    `json:"bundle,omitempty"` // the name of one in its namespace
	Downgrade bool      `json:"downgrade,omitempty"`
	Waves     []Wave    `json:"waves,omitempty"`
	Soak      string    `json:"soak,omitempty"`    // as for time.ParseDuration
	Timeout   string    `json:"timeout,omitempty"` // the same
	MaxFailed int       `json:"maxFailed,omitempty"`
	Pause     bool      `json:"pause,omitempty"`
	Attempt   int       `json:"attempt,omitempty"`
}

// Target names what is rolled out, for people.
func (s RolloutSpec) Target() string {
	if s.Version != "" && s.Bundle != "" {
		return s.Version + " and " + s.Bundle
	}
	return s.Version + s.Bundle
}

// Wave has a Selector or a Share. A share such as 10% includes the sites of all waves before it.
type Wave struct {
	Selector *Selector `json:"selector,omitempty"`
	Share    string    `json:"share,omitempty"`
}

func (w Wave) String() string { return cmp.Or(w.Share, w.Selector.String(), "all") }

// RolloutPhase sums up a Rollout.
type RolloutPhase string

// The phases of a Rollout.
const (
	RolloutWaiting RolloutPhase = "Waiting" // for sites that are offline, or for a selector to select any
	RolloutRunning RolloutPhase = "Running"
	RolloutSoaking RolloutPhase = "Soaking" // between two waves
	RolloutPaused  RolloutPhase = "Paused"
	RolloutStopped RolloutPhase = "Stopped" // by failures, or because it is invalid
	RolloutDone    RolloutPhase = "Done"    // all waves have ended; sites still catch up
)

// RolloutStatus is what the hub writes.
type RolloutStatus struct {
	// ObservedGeneration is the generation of the spec that this is about. The API server makes it -1 in a new Rollout.
	ObservedGeneration int64        `json:"observedGeneration,omitempty"`
	Phase              RolloutPhase `json:"phase,omitempty"`
	Summary            string       `json:"summary,omitempty"`
	// Plan is a digest of target, selector and waves. Another plan begins at the first wave.
	Plan string `json:"plan,omitempty"`
	// Passed counts the waves that have ended and soaked. Ended is when the one after them ended, if it has.
	Passed int       `json:"passed,omitempty"`
	Ended  time.Time `json:"ended,omitzero"`
	Waves  []Tally   `json:"waves,omitempty"`
	// Sites has some of the sites that have had their turn and are not done, the failed ones first.
	Sites      []Straggler `json:"sites,omitempty"`
	Conditions []Condition `json:"conditions,omitempty"`
}

// Total adds up the waves.
func (s RolloutStatus) Total() Tally {
	total := Tally{}
	for _, wave := range s.Waves {
		for state, n := range wave {
			total[state] += n
		}
	}
	return total
}

// Tally counts sites by the state of their turn.
type Tally map[TurnState]int

// Sites returns the sum of all states.
func (t Tally) Sites() (n int) {
	for _, sites := range t {
		n += sites
	}
	return n
}

// Done returns how many are done.
func (t Tally) Done() int { return t[TurnDone] }

// String returns a text such as "7/9 done, 1 failed". It leaves out those that wait.
func (t Tally) String() string {
	text := fmt.Sprintf("%d/%d done", t[TurnDone], t.Sites())
	for _, state := range TurnStates() {
		if n := t[state]; n > 0 && state != TurnDone && state != TurnWaiting {
			text += fmt.Sprintf(", %d %s", n, state.Text())
		}
	}
	return text
}

// Straggler is a site that is not done.
type Straggler struct {
	Name    string    `json:"name"`
	State   TurnState `json:"state"`
	Message string    `json:"message,omitempty"`
}

// Condition follows the kstatus convention, as those of an Upgrade do: one of Ready, Reconciling and Stalled is true.
type Condition struct {
	Type    string       `json:"type"`
	Status  string       `json:"status"`
	Reason  RolloutPhase `json:"reason"`
	Message string       `json:"message"`
	Since   time.Time    `json:"lastTransitionTime"`
}

// TurnState says where a site is in a Rollout.
type TurnState string

// The states of a turn.
const (
	TurnFailed  TurnState = "Failed"
	TurnRefused TurnState = "Refused" // the site takes no such order; its wave does not count it
	TurnLate    TurnState = "Late"    // its wave no longer waits for it
	TurnRunning TurnState = "Running"
	TurnOffline TurnState = "Offline" // it catches up
	TurnDone    TurnState = "Done"
	TurnWaiting TurnState = "Waiting" // for its wave
)

// TurnStates returns all states, those first that need a person most.
func TurnStates() []TurnState {
	return []TurnState{TurnFailed, TurnRefused, TurnLate, TurnRunning, TurnOffline, TurnDone, TurnWaiting}
}

// Text returns the state for the middle of a sentence.
func (s TurnState) Text() string { return strings.ToLower(string(s)) }

// Turn is what the hub remembers of one site in one Rollout, from its order on. It is in the Site's status.
type Turn struct {
	Rollout string    `json:"rollout"` // its ID
	Target  string    `json:"target"`
	Attempt int       `json:"attempt,omitempty"`
	State   TurnState `json:"state"`
	Message string    `json:"message,omitempty"`
	// Since is when it got its order, and Retried when it was told to try again.
	Since   time.Time `json:"since,omitzero"`
	Retried time.Time `json:"retried,omitzero"`
	// Phase is the last that the site has reported, and Done when that first was PhaseDone.
	Phase Phase     `json:"phase,omitempty"`
	Done  time.Time `json:"done,omitzero"`
	// Excused are the errors that the site had before. Troubled is since when it has had another one, and Broken says that this has lasted.
	Excused  []problem.Code `json:"excused,omitempty"`
	Troubled time.Time      `json:"troubled,omitzero"`
	Broken   bool           `json:"broken,omitempty"`
}
