package fleet

import (
	"time"

	"github.com/cairn-os/cairn/pkg/problem"
)

// The API of Sites. It is a CustomResourceDefinition, which only a hub has.
const (
	Group    = "fleet.cairn-os.io"
	Resource = "sites"
)

// Site is an approved site in the hub's API. Its name is unique among all namespaces. Deleting it ends the site's access.
type Site struct {
	Metadata Metadata   `json:"metadata"`
	Spec     SiteSpec   `json:"spec"`
	Status   SiteStatus `json:"status,omitzero"`
}

// Metadata is the part of an object's that readers without Kubernetes' libraries need.
type Metadata struct {
	Name      string            `json:"name"`
	Namespace string            `json:"namespace"`
	Labels    map[string]string `json:"labels,omitempty"`
}

// SiteSpec is what the hub's users decide.
type SiteSpec struct {
	Key Fingerprint `json:"key,omitempty"` // empty until a token for this name has been used
}

// State sums up a Site.
type State string

// The states.
const (
	Offline   State = "Offline"   // no server has a link
	Unhealthy State = "Unhealthy" // it reports an error
	Healthy   State = "Healthy"
	NeverSeen State = "NeverSeen" // it has not reported yet
)

// SiteStatus is what the hub writes. That of an offline site keeps its last report.
type SiteStatus struct {
	State State `json:"state,omitempty"`
	// Key is the key that this status is about. It records which Site had a key first.
	Key Fingerprint `json:"key,omitempty"`
	// Since is when the site came online, or when it went offline.
	Since time.Time `json:"since,omitzero"`
	// Problem is the code of the first problem, Versions are those of the machines, joined by commas, and LastBackup is the newest of a
	// server. kubectl shows them as columns.
	Problem    problem.Code `json:"problem,omitempty"`
	Versions   string       `json:"versions,omitempty"`
	LastBackup time.Time    `json:"lastBackup,omitzero"`
	Report     `json:",inline"`
	// Agents has the agents that are connected by themselves now, and their problems. It changes nothing above.
	Agents *Report `json:"agents,omitempty"`
	// Turns has one for each Rollout that has given the site its order.
	Turns []Turn `json:"turns,omitempty"`
	// Admission says which agents may connect.
	Admission Admission `json:"admission,omitzero"`
}
