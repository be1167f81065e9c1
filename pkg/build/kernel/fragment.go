package kernel

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/target"
)

// Option is one line of a fragment: CONFIG_NAME=value # reason.
type Option struct {
	Name   string // with CONFIG_
	Value  string // y, m, n, a number or a quoted string
	Reason string
	Pos    string // file:line
}

// Fragments reads the options in dir that a kernel for t takes. A fragment with the name of a target or of a family is
// only for these, and its lines override those of the shared fragments. A line without a reason, any other option that
// is named twice, and a line that is neither a comment nor an option are errors.
func Fragments(dir string, t target.Target) ([]Option, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.config"))
	if err != nil {
		return nil, err
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf("kernel fragments: no *.config in %s", dir)
	}
	var own, shared []Option
	var problems []error
	for _, path := range paths {
		name := strings.TrimSuffix(filepath.Base(path), ".config")
		isFor := func(t target.Target) bool { return name == t.Name || name == t.Family }
		list := &shared
		if isFor(t) {
			list = &own
		} else if slices.ContainsFunc(target.All, isFor) {
			continue
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		options, err := parseFragment(filepath.Base(path), string(data))
		problems = append(problems, err)
		for _, o := range options {
			if i := slices.IndexFunc(*list, o.sameName); i >= 0 {
				problems = append(problems, fmt.Errorf("%s: %s is already at %s", o.Pos, o.Name, (*list)[i].Pos))
			}
			*list = append(*list, o)
		}
	}
	shared = slices.DeleteFunc(shared, func(o Option) bool { return slices.ContainsFunc(own, o.sameName) })
	return append(own, shared...), errors.Join(problems...)
}

func (o Option) sameName(other Option) bool { return o.Name == other.Name }

// parseFragment reads one fragment; its errors name every bad line.
func parseFragment(file, text string) ([]Option, error) {
	var options []Option
	var problems []error
	n := 0
	for line := range strings.Lines(text) {
		n++
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		pos := fmt.Sprintf("%s:%d", file, n)
		setting, reason, _ := strings.Cut(line, " #")
		name, value, ok := strings.Cut(strings.TrimSpace(setting), "=")
		isName := strings.HasPrefix(name, "CONFIG_") && !strings.ContainsAny(name, " \t")
		switch {
		case !ok || !isName || value == "":
			problems = append(problems, fmt.Errorf("%s: must be CONFIG_NAME=value # reason, not %q", pos, line))
		case strings.TrimSpace(reason) == "":
			problems = append(problems, fmt.Errorf("%s: %s has no reason", pos, name))
		default:
			options = append(options, Option{Name: name, Value: value, Reason: strings.TrimSpace(reason), Pos: pos})
		}
	}
	return options, errors.Join(problems...)
}

// merged is the text that options have for kconfig.
func merged(options []Option) string {
	var b strings.Builder
	for _, o := range options {
		fmt.Fprintf(&b, "%s=%s\n", o.Name, o.Value)
	}
	return b.String()
}

// change is an option to which kconfig has given another value. It drops in silence what does not exist or lacks a dependency.
type change struct {
	Option
	got string
}

func (c change) String() string {
	return fmt.Sprintf("%s: %s=%s became %s", c.Pos, c.Name, c.Value, c.got)
}

// changes compares what options ask for with config, the text of a .config that kconfig made of them.
func changes(options []Option, config string) (all []change) {
	values := parseConfig(config)
	for _, o := range options {
		if got := cmp.Or(values[o.Name], "n"); got != o.Value {
			all = append(all, change{o, got})
		}
	}
	return all
}

// lost returns one error that names every change by which a kernel of the source lacks something. An update of Linux can cause
// two others, which lose nothing: it drops an option, or it makes another option select this one.
func lost(all []change, source fs.FS) error {
	defined, err := definedOptions(source)
	if err != nil {
		return err
	}
	var problems []error
	for _, c := range all {
		selected := c.got == "y" || c.got == "m" && c.Value == "n"
		if defined[c.Name] && !selected {
			problems = append(problems, errors.New(c.String()))
		}
	}
	return errors.Join(problems...)
}

// definition matches the line of a Kconfig file that begins an option.
var definition = regexp.MustCompile(`(?m)^\s*(?:menu)?config\s+(\w+)`)

// definedOptions returns the options that a source tree of Linux has.
func definedOptions(source fs.FS) (map[string]bool, error) {
	defined := map[string]bool{}
	err := fs.WalkDir(source, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || !strings.HasPrefix(d.Name(), "Kconfig") {
			return err
		}
		text, err := fs.ReadFile(source, name)
		for _, match := range definition.FindAllSubmatch(text, -1) {
			defined["CONFIG_"+string(match[1])] = true
		}
		return err
	})
	return defined, err
}

// parseConfig returns the values of the options in the text of a .config. One that "is not set" has the value n.
func parseConfig(config string) map[string]string {
	values := map[string]string{}
	for line := range strings.Lines(config) {
		line = strings.TrimSpace(line)
		if comment, ok := strings.CutSuffix(line, " is not set"); ok {
			line = strings.TrimPrefix(comment, "# ") + "=n"
		}
		name, value, ok := strings.Cut(line, "=")
		if ok && strings.HasPrefix(name, "CONFIG_") {
			values[name] = value
		}
	}
	return values
}
