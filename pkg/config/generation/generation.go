// Package generation keeps the configurations that a machine has run with. When the present one cannot be read, the
// machine boots with the newest of them that its release understands.
//
// That happens after a typing error, and after a rollback to a release that does not know a newer key.
//
// A generation holds the configuration's sources as they were, but not the kernel command line: that belongs to one
// boot, so the running boot's takes its place. It also holds the release that read it and the number of that release's
// schema (release.ConfigSchema). A release does not read what a newer schema wrote.
//
// Each generation is a file, <number>.json, written whole (package atomicfile) before older ones are removed. A power
// cut leaves the new generation or none, and at most one file too many, which the next Keep removes. The files hold
// secrets and only root can read them.
package generation

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/usertext"
)

// Dir is the machine's folder of generations.
const Dir = layout.StateDir + "/config/generations"

// Most is how many generations Keep keeps. It also keeps the newest of each schema: the release in the other slot
// goes back to it.
const Most = 10

// Generation is a configuration that was valid.
type Generation struct {
	Number  int
	Release string // the release that read it
	Schema  int    // release.ConfigSchema of that release
	Kept    time.Time
	// Sources are the config files. Later ones win. There are none if Schema is newer than the reader's.
	Sources []config.Source
}

// Store is a folder of generations, as one release sees it.
type Store struct {
	Dir     string
	Release string // the running one
	Schema  int    // its release.ConfigSchema
}

// file is a Generation on disk.
type file struct {
	Schema  int             `json:"schema"`
	Release string          `json:"release"`
	Kept    time.Time       `json:"kept"`
	Sources json.RawMessage `json:"sources"` // a list of source; an older release does not read those of a newer schema
}

type source struct {
	Name   string          `json:"name"`
	Text   string          `json:"text,omitempty"`
	Params []cmdline.Param `json:"params,omitempty"` // of the kernel command line, instead of Text
}

// List returns the generations, the newest first. If it cannot read some files, it returns the others with an error.
// A missing folder is empty.
func (s Store) List() ([]Generation, error) {
	entries, err := os.ReadDir(s.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list generations: %w", err)
	}
	var all []Generation
	var errs []error
	for _, e := range entries {
		number, ok := parseName(e.Name())
		if !ok {
			continue
		}
		g, err := s.read(number)
		if err != nil {
			errs = append(errs, fmt.Errorf("read generation %d: %w", number, err))
			continue
		}
		all = append(all, g)
	}
	slices.SortFunc(all, func(a, b Generation) int { return b.Number - a.Number })
	return all, errors.Join(errs...)
}

func (s Store) read(number int) (Generation, error) {
	data, err := os.ReadFile(filepath.Join(s.Dir, fileName(number)))
	if err != nil {
		return Generation{}, err
	}
	var f file
	if err := json.Unmarshal(data, &f); err != nil {
		return Generation{}, err
	}
	g := Generation{Number: number, Release: f.Release, Schema: f.Schema, Kept: f.Kept}
	if f.Schema < 1 {
		return g, fmt.Errorf("schema number %d: must be 1 or more", f.Schema)
	}
	if f.Schema > s.Schema {
		return g, nil
	}
	var sources []source
	if err := json.Unmarshal(f.Sources, &sources); err != nil {
		return g, err
	}
	for _, one := range sources {
		c := config.Source{Name: one.Name, Params: one.Params}
		if one.Name != config.CommandLineName {
			c.Data = []byte(one.Text)
		}
		g.Sources = append(g.Sources, c)
	}
	return g, nil
}

// Keep makes sources the newest generation, unless they already are, and returns its number. now is only for people.
// If it returns a number and an error, it could not remove older generations.
func (s Store) Keep(sources []config.Source, now time.Time) (int, error) {
	old, _ := s.List() // prune removes what List cannot read
	if len(old) > 0 && old[0].Schema <= s.Schema && slices.EqualFunc(old[0].Sources, sources, equal) {
		return old[0].Number, nil
	}
	number, err := s.next()
	if err != nil {
		return 0, err
	}
	if err := s.write(number, sources, now); err != nil {
		return 0, err
	}
	return number, s.prune(old, number)
}

// Rewrite converts the config files of all generations. Those that change get the running release's schema.
func (s Store) Rewrite(convert func(text []byte) []byte) error {
	all, _ := s.List() // prune removes what List cannot read
	for _, g := range all {
		if !g.Convert(convert) {
			continue
		}
		s.Release = g.Release
		if err := s.write(g.Number, g.Sources, g.Kept); err != nil {
			return err
		}
	}
	return nil
}

// Convert replaces the text of each config file, in memory. It reports whether one has changed.
func (g *Generation) Convert(convert func(text []byte) []byte) (changed bool) {
	for i, old := range g.Sources {
		g.Sources[i].Data = convert(old.Data)
		changed = changed || !equal(old, g.Sources[i])
	}
	return changed
}

func (s Store) write(number int, sources []config.Source, now time.Time) error {
	data, err := s.encode(sources, now)
	if err == nil {
		err = atomicfile.Write(filepath.Join(s.Dir, fileName(number)), data, 0o600)
	}
	if err != nil {
		return fmt.Errorf("keep generation %d: %w", number, err)
	}
	return nil
}

func equal(a, b config.Source) bool {
	return a.Name == b.Name && textOf(a) == textOf(b) && slices.Equal(a.Params, b.Params)
}

// textOf returns a config file as JSON can hold it. Only its comments may have bytes that are not UTF-8.
func textOf(s config.Source) string {
	return strings.ToValidUTF8(string(usertext.Decode(s.Data)), "\ufffd")
}

// MarkAccepted sets Accepted in those of sources that a generation in dir has, under any name.
func MarkAccepted(dir string, sources []config.Source) {
	all, _ := Store{Dir: dir, Schema: math.MaxInt}.List() // what cannot be read counts as new
	for _, g := range all {
		for _, kept := range g.Sources {
			for i, s := range sources {
				kept.Name = s.Name
				sources[i].Accepted = s.Accepted || equal(kept, s)
			}
		}
	}
}

func (s Store) encode(sources []config.Source, now time.Time) ([]byte, error) {
	list := []source{}
	for _, c := range sources {
		list = append(list, source{c.Name, textOf(c), c.Params})
	}
	text, err := json.Marshal(list)
	if err != nil {
		return nil, err
	}
	data, err := json.MarshalIndent(file{s.Schema, s.Release, now.UTC().Truncate(time.Second), text}, "", "  ")
	return append(data, '\n'), err
}

// next returns a number above all present ones, including those of unreadable files.
func (s Store) next() (int, error) {
	entries, err := os.ReadDir(s.Dir)
	if err != nil {
		return 0, fmt.Errorf("keep generation: %w", err)
	}
	newest := 0
	for _, e := range entries {
		if number, ok := parseName(e.Name()); ok {
			newest = max(newest, number)
		}
	}
	return newest + 1, nil
}

// prune removes surplus generations, unreadable files, and the rest of interrupted writes. old are the generations
// before number.
func (s Store) prune(old []Generation, number int) error {
	keep, seen := map[string]bool{fileName(number): true}, map[int]bool{s.Schema: true}
	for _, g := range old {
		if len(keep) < Most || !seen[g.Schema] {
			keep[fileName(g.Number)] = true
		}
		seen[g.Schema] = true
	}
	entries, err := os.ReadDir(s.Dir)
	errs := []error{err}
	for _, e := range entries {
		if _, ours := parseName(e.Name()); ours && !keep[e.Name()] || strings.HasPrefix(e.Name(), ".tmp-") {
			errs = append(errs, os.Remove(filepath.Join(s.Dir, e.Name())))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("remove old generations: %w", err)
	}
	return nil // not flushed: if a power cut brings them back, the next call removes them
}

func fileName(number int) string { return fmt.Sprintf("%06d.json", number) }

func parseName(name string) (int, bool) {
	number, err := strconv.Atoi(strings.TrimSuffix(name, ".json"))
	return number, err == nil && number > 0 && name == fileName(number)
}

// ErrNone says that there are no generations.
var ErrNone = errors.New("no earlier configuration is kept")

// Use returns the newest generation that this release can read, its configuration and its config file. line is the
// running boot's kernel command line, which replaces the generation's. If the two do not fit together, Use keeps the
// generation's. An error beside a configuration is about generations that it skipped.
func (s Store) Use(line config.Source) (Generation, *config.Config, []byte, error) {
	all, err := s.List()
	if len(all) == 0 && err == nil {
		return Generation{}, nil, nil, ErrNone
	}
	errs := []error{err}
	for _, g := range all {
		if g.Schema > s.Schema {
			errs = append(errs, fmt.Errorf("generation %d: kept by the newer release %s; this release cannot read it", g.Number, g.Release))
			continue
		}
		if c, document, err := config.MergeKept(withLine(g.Sources, line)); err == nil {
			return g, c, document, errors.Join(errs...)
		}
		c, document, err := config.MergeKept(g.Sources)
		if err == nil {
			errs = append(errs, fmt.Errorf("the %s does not fit generation %d: an earlier boot's is used", config.CommandLineName, g.Number))
			return g, c, document, errors.Join(errs...)
		}
		errs = append(errs, fmt.Errorf("generation %d: %w", g.Number, err))
	}
	return Generation{}, nil, nil, errors.Join(errs...)
}

// withLine returns sources with line in place of their kernel command line.
func withLine(sources []config.Source, line config.Source) []config.Source {
	sources = slices.Clone(sources)
	for i := range sources {
		if sources[i].Name == config.CommandLineName {
			sources[i] = line
		}
	}
	return sources
}
