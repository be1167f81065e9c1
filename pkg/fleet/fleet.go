// Package fleet is what a hub and its sites tell each other. DESIGN.md describes the link.
//
// Hub and sites differ in version for years. So readers ignore unknown fields, and a Hello names a range of protocol versions.
package fleet

import (
	"time"

	"github.com/cairn-os/cairn/pkg/problem"
)

// The range of versions that this release speaks.
const OldestProtocol, NewestProtocol = 1, 1

const (
	// LinkPath is where a site asks the hub for a link. HelloHeader has its Hello there, as JSON.
	LinkPath    = "/cairn/v1/fleet"
	HelloHeader = "Cairn-Hello"

	// What the hub asks on a link.
	StandingPath = "/standing"
	ReportsPath  = "/reports"

	// MaxReport bounds a Report in bytes, and ReportInterval is the time between two. A site that follows an Order may be
	// ReportBurst reports ahead, so that the hub hears of a restart before it happens.
	MaxReport      = 16 << 10
	ReportInterval = time.Minute
	ReportBurst    = 8
)

// Hello is what a machine says of itself when it asks for a link.
type Hello struct {
	Oldest int    `json:"oldest"` // protocol versions
	Newest int    `json:"newest"`
	Token  string `json:"token,omitempty"` // ID:SECRET
	Node   string `json:"node"`
	// Serial and Version help a person to recognize a site that waits.
	Serial  string `json:"serial,omitempty"`
	Version string `json:"version,omitempty"`
	// Agent is set by an agent that reaches no server. It shows its node certificate, whose key its own key endorses ForCertificate.
	Agent *Endorsement `json:"agent,omitempty"`
}

// Standing is what the hub tells a site of itself.
type Standing struct {
	Protocol int               `json:"protocol"`       // the version that the link speaks
	Name     string            `json:"name,omitempty"` // empty while the site waits for its approval
	Labels   map[string]string `json:"labels,omitempty"`
	Order    Order             `json:"order,omitzero"`
}

// Report is what one server sees of its site.
type Report struct {
	// SeesCluster says that its API server answers. Otherwise the report is about that one machine.
	SeesCluster bool      `json:"seesCluster,omitempty"`
	Machines    []Machine `json:"machines"`           // by name
	Problems    []Problem `json:"problems,omitempty"` // errors and warnings, the gravest first
	// MoreMachines and MoreProblems count what MaxReport has left no room for.
	MoreMachines int     `json:"moreMachines,omitempty"`
	MoreProblems int     `json:"moreProblems,omitempty"`
	Answers      Answers `json:"answers,omitzero"`
	// Roster is only on the link, and only with SeesCluster.
	Roster *Roster `json:"roster,omitempty"`
}

// Problem is a problem of a site.
type Problem struct {
	problem.Problem `json:",inline"`
	Machine         string `json:"machine,omitempty"` // empty for one of the cluster or its workloads
}

// Machine is a server or an agent of a site. What is not known is zero.
type Machine struct {
	Name         string `json:"name"`
	Role         string `json:"role"`
	Ready        bool   `json:"ready"`
	Version      string `json:"version,omitempty"`
	Architecture string `json:"architecture,omitempty"`
	Address      string `json:"address,omitempty"`
	Model        string `json:"model,omitempty"`
	Serial       string `json:"serial,omitempty"`
	MemoryBytes  int64  `json:"memoryBytes,omitempty"`
	DiskBytes    int64  `json:"diskBytes,omitempty"`
	// DiskUsedPercent changes in steps of five.
	DiskUsedPercent int `json:"diskUsedPercent,omitempty"`
	// LastBackup is when its newest backup arrived at its target.
	LastBackup time.Time `json:"lastBackup,omitzero"`
	// LastFailure says why it last rolled back or crashed.
	LastFailure string `json:"lastFailure,omitempty"`
}
