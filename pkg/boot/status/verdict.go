package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// UnhealthyCondition is the type of the Node's condition that holds while the machine itself has an error. Its reason is the code of the
	// first one.
	UnhealthyCondition = "MachineUnhealthy"
	// ProblemsAnnotation has on a Node the errors of its machine and of that one's volumes, as a problem.List in JSON.
	ProblemsAnnotation = "cairn-os.io/problems"
	// ReportAnnotation has on a Node what the hub is told of its machine, and Kubernetes does not know: a fleet.Report in JSON.
	ReportAnnotation = "cairn-os.io/report"
	// MaxReported is how many problems each of these annotations has at most.
	MaxReported = 10
)

// Verdict says whether the machine is healthy, or what is wrong first.
type Verdict struct {
	Healthy bool         `json:"healthy"`
	Code    problem.Code `json:"code,omitempty"`
	Problem string       `json:"problem,omitempty"`
	ForS    Seconds      `json:"for_s,omitempty"` // how long the problem has lasted; 0: not known
	Advice  string       `json:"advice,omitempty"`
}

// VerdictOf names the first error among the problems.
func VerdictOf(all problem.List, now time.Time) Verdict {
	errors := all.Of(problem.Error).Sorted()
	if len(errors) == 0 {
		return Verdict{Healthy: true}
	}
	first := errors[0]
	v := Verdict{Code: first.Code, Problem: first.Summary(), Advice: first.Remedy}
	if !first.Since.IsZero() {
		v.ForS = InSeconds(max(0, now.Sub(first.Since)).Truncate(time.Second))
	}
	return v
}

// String returns the verdict as one line.
func (v Verdict) String() string {
	if v.Healthy {
		return "Healthy."
	}
	lasts := ""
	if v.ForS > 0 {
		lasts = " for " + v.ForS.Rough()
	}
	return strings.TrimSpace(fmt.Sprintf("Unhealthy%s: %s. %s", lasts, v.Problem, v.Advice))
}

// Conclude sets Problems and Verdict. Problems are what the fields of s show, and what others have reported. The Problems that s
// had before tell since when they last.
func (s *Status) Conclude(now time.Time, reported ...problem.Problem) {
	d := diagnosis{Status: *s, now: now}
	for _, check := range []func(){
		d.idle, d.disks, d.drivers, d.network, d.servers, d.processes, d.store, d.node, d.checks, d.settings, d.upgrades, d.backups, d.hub,
	} {
		check()
	}
	if problem.List(reported).Has(problem.RunsOffline) { // then the node is not ready until a server returns, and waiting does not help
		d.found = slices.DeleteFunc(d.found, func(p problem.Problem) bool {
			return p.Code == problem.ProcessStarting && p.Object == Process{Name: "node"}.object()
		})
	}
	s.Problems = append(d.found, reported...).Continuing(s.Problems).Sorted()
	s.Verdict = new(VerdictOf(s.Problems, now))
}

// Judge returns the verdict on the fields of s alone.
func (s Status) Judge() Verdict {
	s.Conclude(time.Now())
	return *s.Verdict
}
