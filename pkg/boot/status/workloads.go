package status

import "github.com/cairn-os/cairn/pkg/problem"

// Workloads is the part of the problems that is about manifests, charts, Services and pods. A server reports those of the whole cluster,
// and an agent its own pods. They never roll back an upgrade, and never restart a machine.
type Workloads struct {
	Problems []Finding `json:"problems,omitempty"`
	Warnings []Finding `json:"warnings,omitempty"` // they do not change the verdict
	Error    string    `json:"error,omitempty"`    // why the lists may be incomplete
}

// Finding is a problem.Problem with the field names of Workloads.
type Finding struct {
	Code   problem.Code `json:"code"`
	Object string       `json:"object"` // KIND NAMESPACE/NAME
	Text   string       `json:"text"`
	Advice string       `json:"advice,omitempty"`
}

// String returns the finding as one line that is safe to print.
func (f Finding) String() string {
	return problem.Problem{Object: f.Object, Text: f.Text, Remedy: f.Advice}.String()
}

// WorkloadsOf sorts what a cluster has reported. It leaves out the warnings about other machines.
func WorkloadsOf(cluster problem.List) (w Workloads) {
	for _, p := range cluster.Sorted() {
		f := Finding{Code: p.Code, Object: p.Object, Text: p.Text, Advice: p.Remedy}
		switch {
		case p.Code == problem.StatusIncomplete:
			w.Error = p.Text
		case p.Severity == problem.Error:
			w.Problems = append(w.Problems, f)
		case p.Code.Layer() > problem.Cluster:
			w.Warnings = append(w.Warnings, f)
		}
	}
	return w
}

// Empty reports whether there is nothing to say.
func (w Workloads) Empty() bool { return len(w.Problems)+len(w.Warnings) == 0 && w.Error == "" }
