package status

import (
	"fmt"
	"strings"

	"github.com/cairn-os/cairn/pkg/problem"
)

// Omission is something with data that a backup lacks.
type Omission struct {
	Kind OmissionKind `json:"kind"`
	Name string       `json:"name,omitempty"` // NAMESPACE/CLAIM, or a path
	Node string       `json:"node,omitempty"` // of OtherMachine
}

// OmissionKind says why a backup lacks something.
type OmissionKind string

// The kinds of omissions.
const (
	OptedOut     OmissionKind = "opted_out"
	OtherClass   OmissionKind = "other_class"
	OtherMachine OmissionKind = "other_machine"
	Released     OmissionKind = "released"
	Unlisted     OmissionKind = "unlisted"
	HostPath     OmissionKind = "host_path"
	OtherFiles   OmissionKind = "other_files"
)

var omissionTexts = map[OmissionKind]string{
	OptedOut:     "claims that opted out",
	OtherClass:   "claims of other classes than local-path",
	OtherMachine: "claims on other machines, which make their own backups",
	Released:     "volumes whose claims were deleted",
	Unlisted:     "all claims, because local-storage is disabled or the node has not listed them yet",
	HostPath:     "host paths that pods mount",
	OtherFiles:   "container images, and the machine's other files, such as those in /data and /home",
}

// Omissions are all that a backup lacks. Each backup lacks OtherFiles, so they are empty only if its release did not record them.
type Omissions []Omission

// Lines returns a line for each kind, with at most that many names.
func (all Omissions) Lines(most int) (lines []string) {
	if len(all) == 0 {
		return []string{"claims without the annotation cairn-os.io/backup=true, static pods, host paths, " + omissionTexts[OtherFiles]}
	}
	var kinds []OmissionKind
	names := map[OmissionKind][]string{}
	for _, o := range all {
		if names[o.Kind] == nil {
			kinds = append(kinds, o.Kind)
		}
		if o.Node != "" {
			o.Name += " on " + o.Node
		}
		names[o.Kind] = append(names[o.Kind], o.Name)
	}
	for _, kind := range kinds {
		text, known := omissionTexts[kind]
		if !known { // of a later release
			text = string(kind)
		}
		lines = append(lines, problem.Printable(strings.TrimSuffix(text+": "+listed(names[kind], most), ": ")))
	}
	return lines
}

// listed joins at most that many names, and counts the rest.
func listed(names []string, most int) string {
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
