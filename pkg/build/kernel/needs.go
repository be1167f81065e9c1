package kernel

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cairn-os/cairn/pkg/build/target"
	"github.com/cairn-os/cairn/pkg/build/yamlfile"
)

// needsFile lies beside the fragments, and explains its own format.
const needsFile = "debian.yaml"

// needs is what Cairn asks of Debian's kernels besides the fragments, and where they may differ from the fragments.
type needs struct {
	Required    map[string][]string `yaml:"required"` // options, by who needs them
	Differences []difference        `yaml:"differences"`
}

// difference lets Debian's kernels differ in some options.
type difference struct {
	Options  []string `yaml:"options"`
	Only     []string `yaml:"only"`     // names of targets or of kinds; none means all kernels
	Argument string   `yaml:"argument"` // makes up for it on the kernel command line
	Sysctl   string   `yaml:"sysctl"`   // makes up for it in sysctl.Compiled
	Why      string   `yaml:"why"`      // nothing needs to make up for it, or nothing can
}

func readNeeds(path string) (*needs, error) {
	var n needs
	if err := yamlfile.Read(path, &n); err != nil {
		return nil, err
	}
	for _, d := range n.Differences {
		if d.Argument+d.Sysctl+d.Why == "" {
			return nil, fmt.Errorf("%s: the difference in %v needs argument, sysctl or why", path, d.Options)
		}
	}
	return &n, nil
}

func (d difference) appliesTo(t target.Target, kind Kind) bool {
	return len(d.Only) == 0 || slices.Contains(d.Only, t.Name) || slices.Contains(d.Only, kind.String())
}

// check compares config, the text of a kernel's .config, with the options of the fragments and the required ones. An
// option that they switch on may be built in or a module. It returns the arguments that make up for the differences, and
// one error that names every option that is missing.
//
// An option of the fragments that config does not even mention is only outdated: Linux has dropped or renamed it. kconfig also
// leaves out an option whose dependency is off, but the fragments name that dependency too. The required options come without
// their dependencies, so they must be there.
func (n *needs) check(options []Option, config string, t target.Target, kind Kind) (arguments, outdated []string, err error) {
	options = slices.Clone(options)
	for _, who := range slices.Sorted(maps.Keys(n.Required)) {
		for _, name := range n.Required[who] {
			options = append(options, Option{Name: name, Value: "y", Reason: who, Pos: needsFile})
		}
	}
	for _, d := range n.Differences {
		if !d.appliesTo(t, kind) {
			continue
		}
		before := len(options)
		options = slices.DeleteFunc(options, func(o Option) bool { return slices.Contains(d.Options, o.Name) })
		if d.Argument != "" && len(options) < before { // else the option is another architecture's
			arguments = append(arguments, d.Argument)
		}
	}
	has := parseConfig(config)
	var missing []error
	for _, o := range options {
		value, known := has[o.Name]
		switch {
		case !isOn(o.Value) || isOn(value):
		case !known && o.Pos != needsFile:
			outdated = append(outdated, fmt.Sprintf("%s: %s is unknown: misspelt, renamed or dropped", o.Pos, o.Name))
		default:
			missing = append(missing, fmt.Errorf("%s: %s (%s)", o.Pos, o.Name, o.Reason))
		}
	}
	return arguments, outdated, errors.Join(missing...)
}

func isOn(value string) bool { return value == "y" || value == "m" }
