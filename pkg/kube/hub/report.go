package hub

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

// Bounds of what a site says, in bytes and in items.
const (
	maxWord, maxName, maxText = 64, 253, 512
	maxMachines, maxProblems  = 128, 64
	maxCount                  = 1 << 20
)

// clean is fleet.Cut for bytes that may be no text.
func clean(text string, limit int) string { return fleet.Cut(strings.ToValidUTF8(text, " "), limit) }

// cleanTime returns t in whole seconds, or zero if no clock could mean it.
func cleanTime(t time.Time) time.Time {
	if t = t.UTC().Truncate(time.Second); t.Year() < 1970 || t.Year() > 2200 {
		return time.Time{}
	}
	return t
}

func clamp[T int | int64](n, most T) T { return min(max(n, 0), most) }

// cleanReport returns r with each field bounded. It counts the machines and problems that it leaves out.
func cleanReport(r fleet.Report) fleet.Report {
	out := fleet.Report{SeesCluster: r.SeesCluster, Answers: fleet.Answers{Upgrade: cleanProgress(r.Answers.Upgrade), Bundle: cleanProgress(r.Answers.Bundle)}}
	for _, m := range r.Machines {
		name := clean(m.Name, maxName)
		if name == "" || len(out.Machines) == maxMachines || hasMachine(out.Machines, name) {
			continue
		}
		out.Machines = append(out.Machines, fleet.Machine{
			Name: name, Role: clean(m.Role, maxWord), Ready: m.Ready, Version: clean(strings.ReplaceAll(m.Version, ",", " "), maxWord),
			Architecture: clean(m.Architecture, maxWord), Address: clean(m.Address, maxWord), Model: clean(m.Model, 2*maxWord),
			Serial: clean(m.Serial, maxWord), MemoryBytes: clamp(m.MemoryBytes, 1<<53), DiskBytes: clamp(m.DiskBytes, 1<<53),
			DiskUsedPercent: clamp(m.DiskUsedPercent, 100), LastBackup: cleanTime(m.LastBackup), LastFailure: clean(m.LastFailure, maxText),
		})
	}
	for _, p := range r.Problems {
		if !p.Code.WellFormed() || len(out.Problems) == maxProblems {
			continue
		}
		if p.Severity != problem.Error { // also one of a later release
			p.Severity = problem.Warning
		}
		out.Problems = append(out.Problems, fleet.Problem{Machine: clean(p.Machine, maxName), Problem: problem.Problem{
			Code: p.Code, Severity: p.Severity, Object: clean(p.Object, maxName), Since: cleanTime(p.Since),
			Text: clean(p.Text, maxText), Remedy: clean(p.Remedy, maxText),
		}})
	}
	out.MoreMachines = clamp(r.MoreMachines, maxCount) + len(r.Machines) - len(out.Machines)
	out.MoreProblems = clamp(r.MoreProblems, maxCount) + len(r.Problems) - len(out.Problems)
	return out
}

// cleanProgress returns no progress for a phase that this release does not know.
func cleanProgress(p fleet.Progress) fleet.Progress {
	switch p.Phase {
	case fleet.PhasePreparing, fleet.PhaseApplying, fleet.PhaseDone, fleet.PhaseFailed, fleet.PhaseRefused:
		return fleet.Progress{Target: clean(p.Target, 2*maxWord), Attempt: clamp(p.Attempt, maxCount), Phase: p.Phase, Message: clean(p.Message, maxText/2)}
	}
	return fleet.Progress{}
}

func hasMachine(all []fleet.Machine, name string) bool {
	return slices.ContainsFunc(all, func(m fleet.Machine) bool { return m.Name == name })
}

// merge returns one report for those of several servers. It takes the cluster from the first of nodes, and each server's own machine
// from that server.
func merge(nodes []string, reports map[string]*heard) fleet.Report {
	first := reports[nodes[0]].Report
	out := fleet.Report{SeesCluster: first.SeesCluster, MoreMachines: first.MoreMachines, MoreProblems: first.MoreProblems, Answers: first.Answers}
	machines := map[string]fleet.Machine{}
	problems := map[fleet.Problem]bool{}
	for i, node := range nodes {
		r := reports[node]
		for _, m := range r.Machines {
			if i == 0 || m.Name == node {
				machines[m.Name] = m
			}
		}
		for _, p := range r.Problems {
			own := p.Machine == node || p.Machine == "" && !r.SeesCluster
			if (own || i == 0 && reports[p.Machine] == nil) && !problems[p] {
				problems[p] = true
				out.Problems = append(out.Problems, p)
			}
		}
	}
	for _, m := range machines {
		out.Machines = append(out.Machines, m)
	}
	slices.SortFunc(out.Machines, func(a, b fleet.Machine) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortStableFunc(out.Problems, func(a, b fleet.Problem) int {
		return cmp.Or(trueFirst(a.Severity == problem.Error, b.Severity == problem.Error), cmp.Compare(a.Code.Layer(), b.Code.Layer()),
			cmp.Compare(a.Machine, b.Machine))
	})
	return out
}

// fit returns r with machines and problems of at most room bytes of JSON. Each kind may use what the other leaves of its half. The
// gravest problems stay, and the machines that are not ready.
func fit(r fleet.Report, room int) fleet.Report {
	machines := slices.SortedStableFunc(slices.Values(r.Machines), func(a, b fleet.Machine) int { return trueFirst(!a.Ready, !b.Ready) })
	_, wanted := fitting(machines, room/2)
	problems, used := fitting(r.Problems, room-wanted)
	machines, _ = fitting(machines, room-used)
	slices.SortFunc(machines, func(a, b fleet.Machine) int { return cmp.Compare(a.Name, b.Name) })
	r.MoreMachines += len(r.Machines) - len(machines)
	r.MoreProblems += len(r.Problems) - len(problems)
	r.Machines, r.Problems = machines, problems
	return r
}

// fitting returns the first items that fit into room, and their size.
func fitting[T any](all []T, room int) (some []T, size int) {
	for _, item := range all {
		text, err := json.Marshal(item)
		if err != nil || size+len(text)+len(",") > room {
			break
		}
		some, size = append(some, item), size+len(text)+len(",")
	}
	return some, size
}
