package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/usertext"
)

// Source is one source of configuration.
type Source struct {
	Name string // the file's path, or another name that the owner knows
	Data []byte
	// Params are the parameters of the kernel command line, instead of Data.
	Params []cmdline.Param
	// Accepted says that the machine has run with this source. What only a later release refuses is then a warning.
	Accepted bool
}

// Text returns the config file for a message in JSON. It refuses one that is no YAML, or has a value that is not UTF-8: JSON would
// replace its bytes, and the receiver could not tell.
func (s Source) Text() (string, error) {
	if _, err := document(s.Name, s.Data); err != nil && !errors.Is(err, ErrNoConfig) {
		return "", err
	}
	return string(usertext.Decode(s.Data)), nil
}

// CommandLineName is the name of the kernel command line in problems.
const CommandLineName = "kernel command line"

// CommandLine returns the configuration in the kernel command line.
func CommandLine(l cmdline.Line) Source {
	return Source{Name: CommandLineName, Params: l.Config()}
}

// Merge reads all sources and merges them. Later ones win: mappings are merged, everything else is replaced, also
// lists and interfaces as a whole. It returns the configuration and its config file, in which comments name the source
// of each value. It skips empty sources. Its error is the Problems of all sources and of their combination.
func Merge(sources []Source) (*Config, []byte, error) {
	m := newMerger()
	m.owners = true
	return m.all(sources)
}

// MergeKept merges sources that a machine ran with before. Like Parse it accepts a short token.
func MergeKept(sources []Source) (*Config, []byte, error) { return newMerger().all(sources) }

// Warnings returns what the owner of sources should know: what is ignored, what works in another way than it says, and what
// is not safe. The warnings contain no secret.
func Warnings(sources []Source) Problems {
	m := newMerger()
	m.owners = true
	_, _, _ = m.all(sources) // Merge reports the problems
	return m.sorted(m.warnings)
}

func (m *merger) all(sources []Source) (*Config, []byte, error) {
	for _, s := range sources {
		var bad Problems
		if errors.As(m.read(s), &bad) { // the other error is ErrNoConfig
			m.problems = append(m.problems, bad...)
		}
	}
	c, err := m.finish()
	if err != nil {
		return nil, nil, err
	}
	text, err := encode(m.root)
	if err != nil {
		return nil, nil, err
	}
	if p := checkMergedSize(m.root, text); p != nil {
		p.File = strings.Join(m.names, ", ")
		return nil, nil, Problems{*p}
	}
	return c, text, nil
}

// checkMergedSize returns a problem if the processes would refuse the merged config file, although each source is within the limits.
func checkMergedSize(root *yaml.Node, text []byte) *Problem {
	nodes := 1 // the document
	walk(root, func(*yaml.Node) { nodes++ })
	switch {
	case len(text) > MaxSize:
		return &Problem{Message: fmt.Sprintf("merged, with a comment for each key, the configuration has %d bytes; at most %d", len(text), MaxSize)}
	case nodes > maxNodes:
		return &Problem{Message: fmt.Sprintf("merged, the configuration has more than %d values", maxNodes)}
	}
	return nil
}

// merger merges checked trees. It goes on after a problem with the values that are right, so that one run finds all problems.
type merger struct {
	root      *yaml.Node
	names     []string              // of the sources, in their order
	files     map[*yaml.Node]string // the source of each value in root; mappings that are merged have none
	standsIn  map[*yaml.Node]string // for a value that translate has made: the path of what the owner wrote
	k3os      map[string]bool       // sources with k3os: instead of cairn:
	accepted  map[string]bool       // sources that are Accepted
	changed   bool                  // a source is an owner's, and not Accepted
	owners    bool                  // the sources are those of owners, not a machine's merged config file
	k3sValues int                   // how many values the arguments of k3s had so far
	problems  Problems
	warnings  Problems

	// fromKairos, which only Migrate sets, translates the tree of a source with neither cairn: nor k3os:. kairos are those sources.
	fromKairos func(*reader, *yaml.Node) *yaml.Node
	kairos     map[string]bool
}

func newMerger() *merger {
	return &merger{
		root:  &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"},
		files: map[*yaml.Node]string{}, standsIn: map[*yaml.Node]string{}, k3os: map[string]bool{}, accepted: map[string]bool{},
		kairos: map[string]bool{},
	}
}

// read checks a source and merges it. It returns an error only if the source is no config file at all.
func (m *merger) read(s Source) (err error) {
	m.names = append(m.names, s.Name)
	root := s.tree()
	if s.Data != nil || s.Params == nil {
		if root, err = document(s.Name, s.Data); err != nil {
			return err
		}
	}
	if at := index(root, "k3OS"); at >= 0 {
		root.Content[at].Value = "k3os"
	}
	r := &reader{file: s.Name, cairn: get(root, "cairn") != nil, strict: m.owners && !s.Accepted}
	r.k3os = !r.cairn && get(root, "k3os") != nil
	foreign := !r.cairn && !r.k3os
	ofKairos := kairosKey(root) // before a translation changes root
	if foreign && m.fromKairos != nil {
		root, r.k3os, m.kairos[s.Name] = m.fromKairos(r, root), true, true // what k3OS may get wrong, Kairos may too
	} else {
		root = r.fromCloudInit(s, root)
	}
	r.respell(root)
	tree := r.object(root, reflect.TypeFor[Config](), "")
	if untranslated := foreign && ofKairos != nil && !m.kairos[s.Name]; untranslated && len(r.problems) > 0 { // in the place of a problem for each key
		r.problems = Problems{{File: s.Name, Line: ofKairos.Line, Message: "this is a config file of Kairos; " + migrateKairos}}
	}
	if s.Name == CommandLineName {
		r.warnOfSecrets(tree)
	}
	m.changed = m.changed || r.strict && len(root.Content) > 0
	m.k3os[s.Name], m.accepted[s.Name] = r.k3os, s.Accepted
	m.problems, m.warnings = append(m.problems, r.problems...), append(m.warnings, r.warnings...)
	if s.Promotes() {
		m.forgetJoining()
	}
	m.merge(m.root, tree, field{typ: reflect.TypeFor[Config]()}, s.Name)
	return nil
}

// finish returns the merged configuration, or its problems.
func (m *merger) finish() (*Config, error) {
	m.translate()
	c := new(decode[Config](m.root))
	m.checkMerged(c)
	if len(m.problems) > 0 {
		return nil, m.sorted(m.problems)
	}
	return c, nil
}

// sorted returns problems in the order of the sources and their lines, each with the keys of its own file.
func (m *merger) sorted(all Problems) Problems {
	for i, p := range all {
		if m.k3os[p.File] && !m.kairos[p.File] {
			all[i] = p.inK3OSKeys()
		}
	}
	slices.SortStableFunc(all, func(a, b Problem) int {
		return cmp.Or(slices.Index(m.names, a.File)-slices.Index(m.names, b.File), a.Line-b.Line)
	})
	return all
}

// merge merges from into the mapping into. from is of type f and comes from the source name.
func (m *merger) merge(into, from *yaml.Node, f field, name string) {
	known := positions(into) // from has no key twice
	for i := 0; i+1 < len(from.Content); i += 2 {
		key, value := from.Content[i], from.Content[i+1]
		child := f.child(key.Value)
		mapping := value.Kind == yaml.MappingNode && !f.whole
		if !mapping {
			key.HeadComment = origin(name, key.Line)
			walk(value, func(n *yaml.Node) { m.files[n] = name })
		}
		at, there := known[key.Value]
		switch {
		case mapping && !there:
			fresh := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
			if len(value.Content) == 0 { // no value in it can name the place
				fresh.Line, m.files[fresh] = key.Line, name
			}
			into.Content = append(into.Content, key, fresh)
			m.merge(fresh, value, child, name)
		case mapping:
			if len(value.Content) > 0 {
				delete(m.files, into.Content[at+1])
			}
			m.merge(into.Content[at+1], value, child, name)
		case !there:
			into.Content = append(into.Content, key, value)
		case value.Kind == yaml.SequenceNode && m.kairos[name]: // Kairos joins the lists of its files
			into.Content[at+1].Content = append(into.Content[at+1].Content, value.Content...)
		default:
			into.Content[at], into.Content[at+1] = key, value
		}
	}
}

func origin(name string, line int) string {
	clean := strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r > 0x7e {
			return '?'
		}
		return r
	}, name)
	if line > 0 {
		clean = fmt.Sprintf("%s:%d", clean, line)
	}
	return "# " + clean
}

// tree builds a config file from parameters whose keys are paths. It needs the types to know where a path ends and a key
// with dots begins (net.ipv4.ip_forward).
func (s Source) tree() *yaml.Node {
	root := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
	for _, p := range s.Params {
		put(root, reflect.TypeFor[Config](), strings.Split(p.Key, "."), p.Value)
	}
	return root
}

// put sets the value at a path below the mapping n of type t. It also adds what does not fit, so that the reader
// reports it.
func put(n *yaml.Node, t reflect.Type, parts []string, value string) {
	key, rest := parts[0], parts[1:]
	typ := reflect.TypeFor[string]()
	switch {
	case t.Kind() == reflect.Struct:
		f, ok := lookup(t, key)
		if !ok {
			key, rest = strings.Join(parts, "."), nil
			break
		}
		typ = f.typ
		if t != reflect.TypeFor[Config]() { // cairn and k3os stay apart: using both is an error
			key = f.name
		}
	case t.Kind() == reflect.Map && t.Elem().Kind() == reflect.Struct && len(parts) > 1:
		last := len(parts) - 1
		key, rest, typ = strings.Join(parts[:last], "."), parts[last:], t.Elem()
	default:
		key, rest = strings.Join(parts, "."), nil
	}
	at := index(n, key)
	if at < 0 {
		n.Content = append(n.Content, text(key, 0), &yaml.Node{})
		at = len(n.Content) - 2
	}
	slot := &n.Content[at+1]
	deep := len(rest) > 0 && (typ.Kind() == reflect.Struct || typ.Kind() == reflect.Map)
	switch {
	case deep:
		if (*slot).Kind != yaml.MappingNode {
			*slot = &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
		}
		put(*slot, typ, rest, value)
	case typ.Kind() == reflect.Slice:
		if (*slot).Kind != yaml.SequenceNode {
			*slot = &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq"}
		}
		(*slot).Content = append((*slot).Content, text(value, 0))
	default:
		*slot = text(value, 0)
	}
}

func readUpTo(r io.Reader, n int64) ([]byte, error) { return io.ReadAll(io.LimitReader(r, n)) }
