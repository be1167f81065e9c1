package bundle

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/cairn-os/cairn/pkg/linux/smallfile"
	"github.com/cairn-os/cairn/pkg/usertext"
	"github.com/cairn-os/cairn/pkg/usertext/yamltext"
)

// The layout of a bundle's directory.
const (
	ManifestsDir    = "manifests/"
	configOfAll     = "config/all.yaml"
	configOfServers = "config/servers.yaml"
	configOfAgents  = "config/agents.yaml"
)

// maxDepth ends a walk along links that lead in a circle.
const maxDepth = 16

var errTooLarge = fmt.Errorf("a bundle has at most %d MiB and %d files; put large charts and images into a registry", MaxSize>>20, MaxFiles)

// of returns the files of a part.
func (f Files) of(part Part) Files {
	some := maps.Clone(f)
	maps.DeleteFunc(some, func(name, _ string) bool { return !slices.Contains(partsOf(name), part) })
	return some
}

// partsOf returns the parts that have a file. It returns none for a file that has no place in a bundle.
func partsOf(name string) []Part {
	switch name {
	case configOfAll:
		return []Part{Servers, Agents}
	case configOfServers:
		return []Part{Servers}
	case configOfAgents:
		return []Part{Agents}
	}
	if strings.HasPrefix(name, ManifestsDir) && slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(path.Ext(name))) {
		return []Part{Manifests}
	}
	return nil
}

// Read returns the files of a bundle's directory, after all checks that need no site. It follows links. It leaves out *.md and names that
// begin with a dot, and any other file that has no place is an error.
func Read(dir string) (Files, error) {
	r := reader{dir: dir, files: Files{}}
	if err := r.walk("", 0); err != nil {
		return nil, err
	}
	if len(r.files) == 0 {
		return nil, fmt.Errorf("%s has no files; a bundle has %s, or %s, or both", dir, ManifestsDir, configOfAll)
	}
	return r.files, r.files.check()
}

type reader struct {
	dir           string
	files         Files
	size, entries int
}

func (r *reader) walk(below string, depth int) error {
	entries, err := os.ReadDir(filepath.Join(r.dir, below))
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := path.Join(below, e.Name())
		if strings.HasPrefix(e.Name(), ".") || strings.EqualFold(path.Ext(name), ".md") {
			continue
		}
		info, err := os.Stat(filepath.Join(r.dir, name))
		switch r.entries++; {
		case err != nil:
		case r.entries > 2*MaxFiles || len(r.files) >= MaxFiles:
			err = errTooLarge
		case info.IsDir() && depth == maxDepth:
			err = fmt.Errorf("%s: the directories are too deep; does a link lead in a circle?", name)
		case info.IsDir():
			err = r.walk(name, depth+1)
		default:
			err = r.add(name, info)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) add(name string, info fs.FileInfo) error {
	if partsOf(name) == nil || !info.Mode().IsRegular() || !utf8.ValidString(name) {
		return fmt.Errorf("%s has no place in a bundle, which has %s, %s, %s, and *.yaml, *.yml or *.json below %s",
			name, configOfAll, configOfServers, configOfAgents, ManifestsDir)
	}
	data, err := smallfile.Read(filepath.Join(r.dir, name), int64(MaxSize-r.size))
	if errors.Is(err, smallfile.ErrTooLarge) {
		return errTooLarge
	}
	if err != nil {
		return err
	}
	r.size += len(data)
	switch data = usertext.Decode(data); {
	case len(data) == 0: // as a failed copy leaves it
		return fmt.Errorf("%s is empty; to remove what it had, leave a comment in it", name)
	case !utf8.Valid(data):
		return fmt.Errorf("%s: %s", name, yamltext.NotUTF8)
	}
	r.files[name] = string(data)
	return nil
}

// sample stands for the values of a site.
const sample = "value-of-a-site"

// check finds what would fail at every site.
func (f Files) check() error {
	values := Values{Site: sample, Labels: map[string]string{}}
	for _, key := range labelsIn(f) {
		values.Labels[key] = sample
	}
	filled, err := f.fill(values)
	seen := map[object]string{}
	for _, name := range slices.Sorted(maps.Keys(filled)) {
		if strings.HasPrefix(name, ManifestsDir) {
			err = errors.Join(err, checkManifest(name, filled[name], seen))
		} else {
			err = errors.Join(err, checkConfig(name, filled[name]))
		}
	}
	return err
}

// object is what names an object of Kubernetes.
type object struct {
	APIVersion string `yaml:"apiVersion"`
	Kind       string
	Metadata   struct{ Name, Namespace string }
}

// checkManifest refuses a document that is no object of Kubernetes, or one that seen has with its file. Only a cluster knows whether its
// fields are right.
func checkManifest(name, text string, seen map[object]string) error {
	all, err := documents(name, text)
	for _, document := range all {
		var o object
		root := document.Content[0]
		if root.Tag == "!!null" { // it has only comments
			continue
		}
		named := root.Decode(&o) == nil && (o.Metadata.Name != "" || strings.HasSuffix(o.Kind, "List"))
		if !named || o.APIVersion == "" || o.Kind == "" {
			return fmt.Errorf("%s:%d: an object needs apiVersion, kind and metadata.name, each once", name, root.Line)
		}
		sameEverywhere := o.Metadata.Name != "" && !strings.Contains(o.Metadata.Name+o.Metadata.Namespace, sample)
		if first, twice := seen[o]; twice && sameEverywhere {
			return fmt.Errorf("%s:%d: %s %s is in %s too", name, root.Line, o.Kind, o.Metadata.Name, first)
		}
		seen[o] = name
	}
	return err
}
