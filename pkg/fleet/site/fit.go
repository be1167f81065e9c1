package site

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// maxWord bounds a model, a version and the like, and maxText a sentence. Both are in bytes.
	maxWord = 100
	maxText = 400
	// frameBytes is what a Report takes without machines and problems, at most.
	frameBytes = 128
)

// fit returns r with printable, short texts, only errors and warnings, and at most size bytes of JSON. Problems may take half of that
// before machines get any. Servers and machines that are not ready are the last to go.
func fit(r fleet.Report, size int) fleet.Report {
	var machines []fleet.Machine
	for _, m := range r.Machines {
		machines = append(machines, tidyMachine(m))
	}
	slices.SortFunc(machines, func(a, b fleet.Machine) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Name, b.Name)) })
	problems := inTurn(r.Problems)

	room := size - frameBytes
	if r.Roster != nil {
		roster, _ := json.Marshal(r.Roster) // it has only texts and bytes
		room -= len(`,"roster":`) + len(roster)
	}
	_, reserved := fitting(problems, room/2)
	m, used := fitting(machines, room-reserved)
	p, _ := fitting(problems, room-used)
	r.Machines, r.MoreMachines = append([]fleet.Machine{}, machines[:m]...), r.MoreMachines+len(machines)-m
	r.Problems, r.MoreProblems = slices.Clone(problems[:p]), r.MoreProblems+len(problems)-p
	slices.SortFunc(r.Machines, func(a, b fleet.Machine) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortStableFunc(r.Problems, byGravity)
	return r
}

func rank(m fleet.Machine) int {
	switch {
	case m.Role == config.RoleServer:
		return 0
	case !m.Ready:
		return 1
	}
	return 2
}

// fitting returns how many of the first items fit into room, and their bytes.
func fitting[T any](items []T, room int) (n, used int) {
	for ; n < len(items); n++ {
		text, _ := json.Marshal(items[n]) // they are tidy
		if used+len(text)+len(",") > room {
			break
		}
		used += len(text) + len(",")
	}
	return n, used
}

// bySeverity puts errors before warnings.
func bySeverity(a, b fleet.Problem) int { return cmp.Compare(a.Severity, b.Severity) }

// byGravity also puts causes before their effects.
func byGravity(a, b fleet.Problem) int {
	return cmp.Or(bySeverity(a, b), cmp.Compare(a.Code.Layer(), b.Code.Layer()))
}

// inTurn returns the tidy errors and warnings in the order in which they get room. Within a severity the machines and the cluster take
// turns, so that one machine with many problems hides none of another.
func inTurn(all []fleet.Problem) (problems []fleet.Problem) {
	for _, p := range all {
		if p.Code.WellFormed() && (p.Severity == problem.Error || p.Severity == problem.Warning) {
			problems = append(problems, tidyProblem(p))
		}
	}
	slices.SortStableFunc(problems, byGravity)
	turns, taken := map[fleet.Problem]int{}, map[[2]string]int{}
	for _, p := range problems {
		queue := [2]string{p.Machine, string(p.Severity)}
		turns[p] = taken[queue]
		taken[queue]++
	}
	slices.SortStableFunc(problems, func(a, b fleet.Problem) int { return cmp.Or(bySeverity(a, b), turns[a]-turns[b]) })
	return problems
}

func tidyProblem(p fleet.Problem) fleet.Problem {
	p.Machine, p.Object, p.Since = fleet.Cut(p.Machine, maxName), fleet.Cut(p.Object, maxText), tidyTime(p.Since)
	p.Text, p.Remedy = fleet.Cut(p.Text, maxText), fleet.Cut(p.Remedy, maxText)
	return p
}

func tidyMachine(m fleet.Machine) fleet.Machine {
	for _, word := range []*string{&m.Role, &m.Version, &m.Architecture, &m.Address, &m.Model, &m.Serial} {
		*word = fleet.Cut(*word, maxWord)
	}
	m.Name, m.LastFailure, m.LastBackup = fleet.Cut(m.Name, maxName), fleet.Cut(m.LastFailure, maxText), tidyTime(m.LastBackup)
	m.MemoryBytes, m.DiskBytes, m.DiskUsedPercent = max(m.MemoryBytes, 0), max(m.DiskBytes, 0), min(max(m.DiskUsedPercent, 0), 100)
	return m
}

// tidyTime returns whole seconds in UTC, or zero for a time that JSON cannot hold.
func tidyTime(t time.Time) time.Time {
	if t = t.UTC().Truncate(time.Second); t.Year() < 1 || t.Year() > 9999 {
		return time.Time{}
	}
	return t
}
