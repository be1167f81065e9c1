package frozen

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	samplesDir = "hack/frozen/samples"
	namesFile  = "names"
)

// revision is a folder FORMAT/VERSION.NUMBER. It holds samples, and in namesFile the names that came ("+") and went ("-") since the
// revision before. Folders with other names hold only samples.
type revision struct {
	version, number int
	added, removed  []string
	samples         []string // the content of the other files
}

func (r revision) String() string { return fmt.Sprintf("%d.%d", r.version, r.number) }

// readRevisions returns the revisions of a format, the oldest first.
func readRevisions(files fs.FS, format string) ([]revision, error) {
	lists, err := fs.Glob(files, path.Join(samplesDir, format, "*", namesFile))
	if err != nil {
		return nil, err
	}
	var all []revision
	for _, list := range lists {
		r, err := readRevision(files, path.Dir(list))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path.Dir(list), err)
		}
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b revision) int { return cmp.Or(a.version-b.version, a.number-b.number) })
	return all, nil
}

func readRevision(files fs.FS, dir string) (r revision, err error) {
	if _, err := fmt.Sscanf(path.Base(dir), "%d.%d", &r.version, &r.number); err != nil {
		return r, errors.New("a revision's folder is named VERSION.NUMBER")
	}
	entries, err := fs.ReadDir(files, dir)
	if err != nil {
		return r, err
	}
	for _, e := range entries {
		data, err := fs.ReadFile(files, path.Join(dir, e.Name()))
		if err != nil {
			return r, err
		}
		if e.Name() != namesFile {
			r.samples = append(r.samples, string(data))
			continue
		}
		for line := range strings.Lines(string(data)) {
			switch sign, name, _ := strings.Cut(strings.TrimSpace(line), " "); sign {
			case "+":
				r.added = append(r.added, name)
			case "-":
				r.removed = append(r.removed, name)
			default:
				return r, fmt.Errorf("the line %q in %s begins with neither + nor -", line, namesFile)
			}
		}
	}
	return r, nil
}

// needsVersion reports whether the release before could fail at data with the changes of r.
func (r revision) needsVersion(f format) bool {
	demands := slices.ContainsFunc(r.added, func(name string) bool { return strings.HasSuffix(name, " required") })
	return len(r.removed) > 0 || demands || f.strict && len(r.added) > 0
}

// lastKey finds the key of a field in its line.
var lastKey = regexp.MustCompile(`^\S+ \S*\.([\w-]+)[\[\]{}]* `)

// unsampled returns the keys that r adds, and that none of its samples has.
func (r revision) unsampled() (keys []string) {
	for _, name := range r.added {
		if m := lastKey.FindStringSubmatch(name); m != nil {
			key := regexp.MustCompile(`\b` + m[1] + `"?:`)
			if !slices.ContainsFunc(r.samples, key.MatchString) {
				keys = append(keys, m[1])
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// check compares a format in the source with its revisions. Its error says what to do.
func (s *source) check(f format) error {
	have, err1 := s.namesOf(f)
	version, err2 := s.version(f.version)
	revisions, err3 := readRevisions(s.files, f.name)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	recorded, last := names{}, revision{}
	for _, r := range revisions {
		dir := path.Join(samplesDir, f.name, r.String())
		switch {
		case r.version == last.version && r.needsVersion(f):
			return fmt.Errorf("%s has changes that need a higher version than %d: raise %s", dir, r.version, f.version)
		case len(r.samples) == 0:
			return fmt.Errorf("%s has no sample: add what the new code writes", dir)
		case len(r.unsampled()) > 0:
			return fmt.Errorf("no sample in %s has the keys %q: add one that has them", dir, r.unsampled())
		}
		for _, name := range r.removed {
			delete(recorded, name)
		}
		for _, name := range r.added {
			recorded[name] = true
		}
		last = r
	}
	next := revision{version: version, added: have.without(recorded), removed: recorded.without(have)}
	switch {
	case version < last.version:
		return fmt.Errorf("%s is %d, but there are samples of version %d: raise it", f.version, version, last.version)
	case version > last.version:
		return f.advice("has a new version", next)
	case next.needsVersion(f):
		next.version++
		return f.advice(fmt.Sprintf("has changed in a way that other releases cannot read.\nUndo the change. Or raise %s to %d, "+
			"and keep reading or migrate what earlier releases wrote", f.version, next.version), next)
	case len(next.added) > 0:
		next.number = last.number + 1
		return f.advice("has new names.\nIf the release before may ignore them, the version stays", next)
	}
	return nil
}

// advice returns an error that says what happened to the format, and how to record the revision next.
func (f format) advice(what string, next revision) error {
	var lines strings.Builder
	for _, name := range next.removed {
		lines.WriteString("- " + name + "\n")
	}
	for _, name := range next.added {
		lines.WriteString("+ " + name + "\n")
	}
	return fmt.Errorf("the format %q %s.\nThen create %s with a sample that a test opens, and with these lines in the file %q:\n\n%s\n%s",
		f.name, what, path.Join(samplesDir, f.name, next.String()), namesFile, &lines, strings.TrimSpace(f.note+" "+seeRules))
}
