package bundle

import (
	"encoding/json"
	"errors"
	"slices"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// The Secrets in kube-system by which a bundle reaches all of a site.
const (
	Namespace = "kube-system"
	// WholeSecret has all parts. ServersSecret and AgentsSecret each have an Edition with one. The latter changes when all servers have
	// kept their config, and then also releases the manifests.
	WholeSecret   = "cairn-bundle"
	ServersSecret = "cairn-bundle-servers"
	AgentsSecret  = "cairn-bundle-agents"
	// OutcomeAnnotation has a fleet.Progress in JSON, whose Target is the Revision of an Edition. On a Node it is about the machine's config,
	// and on AgentsSecret about the manifests.
	OutcomeAnnotation = "cairn-os.io/bundle"

	orderKey = "order"
)

// Edition is a bundle as one site is to have it.
type Edition struct {
	Signed `json:"-"`
	// Name is that of the Bundle on the hub. Another Attempt makes another Edition, so that what has failed is tried again.
	Name    string `json:"name"`
	Attempt int    `json:"attempt,omitempty"`
	Values  Values `json:"values"`
}

// EditionIn reads the data of a Secret.
func EditionIn(data map[string][]byte) (Edition, error) {
	e := Edition{Signed: data}
	if json.Unmarshal(data[orderKey], &e) != nil {
		return e, errors.New("the Secret of the bundle cannot be read")
	}
	return e, nil
}

// Data returns that of a Secret with one part of e.
func (e Edition) Data(part Part) map[string][]byte {
	data := e.Only(part)
	data[orderKey], _ = json.Marshal(e) // it has only texts and a number
	return data
}

// Revision differs between any two Editions.
func (e Edition) Revision() string {
	order, _ := json.Marshal(e) // as in Data
	return digest(slices.Concat(e.Signed[headKey], order))[:16]
}

// Outcome returns the text of OutcomeAnnotation.
func Outcome(revision string, phase fleet.Phase, message string) string {
	text, _ := json.Marshal(fleet.Progress{Target: revision, Phase: phase, Message: message}) // it has only texts
	return string(text)
}

// OutcomeIn returns what annotations say of an Edition. That is zero if they are about another one.
func OutcomeIn(annotations map[string]string, revision string) (p fleet.Progress) {
	if json.Unmarshal([]byte(annotations[OutcomeAnnotation]), &p) != nil || p.Target != revision {
		return fleet.Progress{}
	}
	return p
}
