package fleet

import "net/http"

const (
	// BundlePath takes a PUT of the Bundle that BundleParameter names, as the JSON of its data. The hub first sends it without its parts. If
	// the site answers with StatusSendParts, it sends the whole.
	BundlePath      = "/bundle"
	BundleParameter = "name"
	StatusSendParts = http.StatusAccepted
)

// Order is what the hub wants of a site. The site does the rest alone, also without its link.
type Order struct {
	// Upgrade has a version as its Target.
	Upgrade Task `json:"upgrade,omitzero"`
	// Bundle has the name of a Bundle as its Target.
	Bundle Task `json:"bundle,omitzero"`
}

// Task is one part of an Order. The zero Task says that no Rollout selects the site.
type Task struct {
	Target string `json:"target,omitempty"`
	// Attempt changes if the site is to try again what has failed.
	Attempt int `json:"attempt,omitempty"`
	// Hold says that it is not the site's turn. It keeps what it runs, unless it has begun.
	Hold bool `json:"hold,omitempty"`
	// Downgrade allows a Target that is older than what the site runs.
	Downgrade bool `json:"downgrade,omitempty"`
}

// Phase says how far a site is with a Task.
type Phase string

// The phases of a Task.
const (
	PhasePreparing Phase = "Preparing" // it downloads, or waits for its window
	PhaseApplying  Phase = "Applying"  // machines restart, or are on trial
	PhaseDone      Phase = "Done"
	PhaseFailed    Phase = "Failed"
	PhaseRefused   Phase = "Refused"
)

// Progress is a site's answer to a Task. It is zero while the site holds, or does not know.
type Progress struct {
	Target  string `json:"target,omitempty"`
	Attempt int    `json:"attempt,omitempty"`
	Phase   Phase  `json:"phase,omitempty"`
	Message string `json:"message,omitempty"`
}

// Answer returns a Progress of t.
func (t Task) Answer(phase Phase, message string) Progress {
	return Progress{Target: t.Target, Attempt: t.Attempt, Phase: phase, Message: message}
}

// Answers reports whether p is about t.
func (p Progress) Answers(t Task) bool {
	return p.Phase != "" && p.Target == t.Target && p.Attempt == t.Attempt
}

// Answers are those of a site to the parts of its Order.
type Answers struct {
	Upgrade Progress `json:"upgrade,omitzero"`
	Bundle  Progress `json:"bundle,omitzero"`
}
