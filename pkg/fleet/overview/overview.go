// Package overview sums up the sites of a hub for people. It only computes; texts in its results come from sites, and are not escaped.
package overview

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

// Overview sums up sites. Its JSON is a stable interface. Lists of names keep the order of Sites.
type Overview struct {
	// NeedsAttention says that somebody should look: NeedsAttention is true of a site, a site waits, or a Rollout has stopped.
	NeedsAttention bool                `json:"needsAttention"`
	States         map[fleet.State]int `json:"states"`
	// Problems has errors first, and then the most common.
	Problems  []ProblemGroup    `json:"problems"`
	Offline   []Absence         `json:"offline"` // the latest first
	NeverSeen []string          `json:"neverSeen"`
	Versions  []VersionGroup    `json:"versions"` // the most common first; a site with two versions is in two groups
	Backups   Backups           `json:"backups"`
	Waiting   []fleet.Applicant `json:"waiting"`
	Rollouts  []fleet.Rollout   `json:"rollouts"`
	Sites     []fleet.Site      `json:"sites"`
}

// ProblemGroup is the sites that have problems of one code and severity.
type ProblemGroup struct {
	Code     problem.Code     `json:"code"`
	Severity problem.Severity `json:"severity"`
	Sites    []string         `json:"sites"`
}

// Absence is a site that is offline.
type Absence struct {
	Site  string    `json:"site"`
	Since time.Time `json:"since,omitzero"`
}

// VersionGroup counts the sites in which a machine runs one version.
type VersionGroup struct {
	Version string `json:"version"`
	Sites   int    `json:"sites"`
}

// Backups counts the sites that have reported by the age of their last backup.
type Backups struct {
	Day   int `json:"withinDay"`
	Week  int `json:"withinWeek"` // but not within a day
	Older int `json:"older"`
	None  int `json:"none"`
}

// Of sums up sites, and the applicants that wait beside them.
func Of(sites []fleet.Site, waiting []fleet.Applicant, now time.Time) Overview {
	o := Overview{
		NeedsAttention: len(waiting) > 0 || slices.ContainsFunc(sites, NeedsAttention),
		States:         map[fleet.State]int{}, Problems: groupProblems(sites), Versions: groupVersions(sites),
		Offline: []Absence{}, NeverSeen: []string{}, Waiting: append([]fleet.Applicant{}, waiting...), Sites: append([]fleet.Site{}, sites...),
	}
	for _, s := range sites {
		state := State(s)
		o.States[state]++
		switch state {
		case fleet.NeverSeen:
			o.NeverSeen = append(o.NeverSeen, s.Metadata.Name)
			continue
		case fleet.Offline:
			o.Offline = append(o.Offline, Absence{s.Metadata.Name, s.Status.Since})
		}
		o.Backups.count(BackupAgeOf(s, now))
	}
	slices.SortStableFunc(o.Offline, func(a, b Absence) int { return b.Since.Compare(a.Since) })
	return o
}

// With returns o with rollouts.
func (o Overview) With(rollouts []fleet.Rollout) Overview {
	o.Rollouts, o.NeedsAttention = append([]fleet.Rollout{}, rollouts...), o.NeedsAttention || AnyStopped(rollouts)
	return o
}

// AnyStopped reports whether a Rollout waits for a person.
func AnyStopped(all []fleet.Rollout) bool {
	return slices.ContainsFunc(all, func(r fleet.Rollout) bool { return r.Status.Phase == fleet.RolloutStopped })
}

// State returns the state of a site, also of one to which the hub has not written yet.
func State(s fleet.Site) fleet.State { return cmp.Or(s.Status.State, fleet.NeverSeen) }

// Online reports whether a site has a link and has reported, so that its status tells the present.
func Online(s fleet.Site) bool { return State(s) != fleet.Offline && State(s) != fleet.NeverSeen }

// Planned reports whether a site has only a name so far: no cluster has been approved for it.
func Planned(s fleet.Site) bool {
	return State(s) == fleet.NeverSeen && s.Spec.Key == "" && !Ignored(s)
}

// Ignored reports whether the hub refuses a Site, which then has the hub's reason as its problem.
func Ignored(s fleet.Site) bool { return State(s) == fleet.NeverSeen && len(s.Status.Problems) > 0 }

// Problems returns the present problems of a site. Those in an offline site's last report may be long gone, so only its connected agents count.
func Problems(s fleet.Site) []fleet.Problem {
	switch {
	case State(s) != fleet.Offline:
		return s.Status.Problems
	case s.Status.Agents != nil:
		return s.Status.Agents.Problems
	}
	return nil
}

// NeedsAttention reports whether somebody should look at a site.
func NeedsAttention(s fleet.Site) bool { return State(s) != fleet.Healthy && !Planned(s) }

// Versions returns the versions that the machines of a site run, each once.
func Versions(s fleet.Site) []string {
	all := strings.FieldsFunc(s.Status.Versions, func(r rune) bool { return r == ',' || r == ' ' })
	slices.Sort(all)
	return slices.Compact(all)
}

// BackupAge is a class of Backups.
type BackupAge string

// The classes.
const (
	WithinDay  BackupAge = "day"
	WithinWeek BackupAge = "week"
	Older      BackupAge = "older"
	NoBackup   BackupAge = "none"
)

// BackupAgeOf returns the class of a site's last backup. It is empty for a site that has not reported.
func BackupAgeOf(s fleet.Site, now time.Time) BackupAge {
	const day = 25 * time.Hour // a daily backup takes its time
	switch age := now.Sub(s.Status.LastBackup); {
	case State(s) == fleet.NeverSeen:
		return ""
	case s.Status.LastBackup.IsZero():
		return NoBackup
	case age <= day:
		return WithinDay
	case age <= 7*24*time.Hour:
		return WithinWeek
	}
	return Older
}

func (b *Backups) count(age BackupAge) {
	switch age {
	case NoBackup:
		b.None++
	case WithinDay:
		b.Day++
	case WithinWeek:
		b.Week++
	case Older:
		b.Older++
	}
}

func groupProblems(sites []fleet.Site) []ProblemGroup {
	type kind struct {
		code     problem.Code
		severity problem.Severity
	}
	names := map[kind][]string{}
	for _, s := range sites {
		seen := map[kind]bool{}
		for _, p := range Problems(s) {
			if k := (kind{p.Code, p.Severity}); !seen[k] {
				seen[k] = true
				names[k] = append(names[k], s.Metadata.Name)
			}
		}
	}
	groups := []ProblemGroup{}
	for k, sites := range names {
		groups = append(groups, ProblemGroup{k.code, k.severity, sites})
	}
	slices.SortFunc(groups, func(a, b ProblemGroup) int {
		return cmp.Or(rank(a.Severity)-rank(b.Severity), len(b.Sites)-len(a.Sites), cmp.Compare(a.Code, b.Code), cmp.Compare(a.Severity, b.Severity))
	})
	return groups
}

func rank(s problem.Severity) int {
	if s == problem.Error {
		return 0
	}
	return 1
}

func groupVersions(sites []fleet.Site) []VersionGroup {
	counts := map[string]int{}
	for _, s := range sites {
		for _, v := range Versions(s) {
			counts[v]++
		}
	}
	groups := []VersionGroup{}
	for _, v := range slices.Sorted(maps.Keys(counts)) {
		groups = append(groups, VersionGroup{v, counts[v]})
	}
	slices.SortStableFunc(groups, func(a, b VersionGroup) int { return b.Sites - a.Sites })
	return groups
}
