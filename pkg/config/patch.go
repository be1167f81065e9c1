package config

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/usertext/yamltext"
)

// Patched is a config file into which another one is merged.
type Patched struct {
	Text []byte
	// Kept are the paths of what only the first file has.
	Kept []string
	// Extended are the paths of the lists that the second file names, and that keep entries which it lacks.
	Extended []string
	// Warnings name what is left out of the second file.
	Warnings Problems
}

// Patch merges snippet into the config file base, and keeps the comments of both. It merges as Merge does, except that it adds to
// the lists of collections. If base lacks such a list, Patch starts from that of the sources below base, which base's would hide.
// Its error is the Problems of snippet, or why base is no config file.
func Patch(below []Source, base, snippet Source) (Patched, error) {
	alone := newMerger()
	alone.owners = true
	switch err := alone.read(snippet); {
	case errors.Is(err, ErrNoConfig):
	case err != nil:
		return Patched{}, err
	case len(alone.problems) > 0:
		return Patched{}, alone.sorted(alone.problems)
	}
	into, _, err := editable(base)
	if err != nil {
		return Patched{}, err
	}
	from, leftOut, _ := editable(snippet) // it has been read above
	p := Patched{Warnings: leftOut}
	if alone.k3os[snippet.Name] { // what k3OS ignored would be an error in another file
		from, p.Warnings = alone.root, alone.sorted(alone.warnings)
		walk(from, func(n *yaml.Node) { n.HeadComment = "" })
	}
	p.mapping(into, from, merged(below).root, field{typ: reflect.TypeFor[Config]()}, "")
	if len(p.Kept)+len(p.Extended) == 0 {
		return Patched{Text: snippet.Data}, nil
	}
	p.Text, err = rewritten(base, into)
	return p, err
}

// merged returns a merger that has read what is right in sources.
func merged(sources []Source) *merger {
	m := newMerger()
	for _, s := range sources {
		_ = m.read(s) // Merge reports it
	}
	return m
}

// editable returns the tree of a config file with its comments. It has nothing that only a file without "cairn:" may have, and none
// of cloud-init's keys. The warnings are about those.
func editable(s Source) (_ *yaml.Node, warnings Problems, _ error) {
	root, err := document(s.Name, s.Data)
	if errors.Is(err, ErrNoConfig) {
		return &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	if at := index(root, "k3OS"); at >= 0 {
		root.Content[at].Value = "k3os"
	}
	r := &reader{file: s.Name, cairn: get(root, "cairn") != nil}
	r.k3os = !r.cairn && get(root, "k3os") != nil
	root = r.fromCloudInit(s, root)
	warnings = r.warnings
	r.respell(root)
	if !r.cairn && !r.k3os {
		walk(root, dropEmpty)
	}
	return root, warnings, nil
}

func dropEmpty(n *yaml.Node) {
	for i := len(n.Content) - 2; n.Kind == yaml.MappingNode && i >= 0; i -= 2 {
		if empty(n.Content[i+1]) {
			n.Content = slices.Delete(n.Content, i, i+2)
		}
	}
}

// child returns what a key of a mapping of type f stands for.
func (f field) child(key string) field {
	if f.typ.Kind() != reflect.Struct {
		return field{name: key, typ: f.typ.Elem()}
	}
	if known, ok := lookup(f.typ, key); ok {
		return known
	}
	return field{name: key, typ: reflect.TypeFor[string]()}
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// mapping merges from into the mapping into, which is of type f. below is the same mapping of the sources below, or nil.
func (p *Patched) mapping(into, from, below *yaml.Node, f field, path string) {
	known, named := map[string]int{}, map[string]bool{}
	for i := 0; i+1 < len(into.Content); i += 2 {
		known[f.child(into.Content[i].Value).name] = i
	}
	for pair := range slices.Chunk(from.Content, 2) {
		key, value, child := pair[0], pair[1], f.child(pair[0].Value)
		if isNull(value) && f.typ.Kind() == reflect.Struct {
			continue
		}
		named[child.name] = true
		at, there := known[child.name]
		if !there {
			at, into.Style = len(into.Content), 0
			into.Content = append(into.Content, key, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"})
		}
		old, childPath := into.Content[at+1], join(path, keyText(child.name))
		switch name := collection(childPath); {
		case value.Kind == yaml.MappingNode && !f.whole:
			if old.Kind != yaml.MappingNode {
				old = &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
			}
			p.mapping(old, value, get(below, child.name), child, childPath)
			value = old
		case name != nil && isNull(old):
			value = p.list(get(below, child.name), value, name, childPath)
		case name != nil:
			before := len(p.Extended)
			if value = p.list(old, value, name, childPath); len(p.Extended) > before {
				p.Kept = append(p.Kept, "entries of "+childPath)
			}
		}
		if value.LineComment == "" && value.Kind == yaml.ScalarNode {
			value.LineComment = old.LineComment
		}
		into.Content[at+1] = value
	}
	for pair := range slices.Chunk(into.Content, 2) {
		if name := f.child(pair[0].Value).name; !named[name] && !isNull(pair[1]) {
			p.Kept = append(p.Kept, join(path, keyText(name)))
		}
	}
}

// collection returns what names an entry of the list at path, if its entries are independent of each other. It returns nil for a
// list that is one decision: who may log in, which servers to ask.
func collection(path string) (name func(entry *yaml.Node) string) {
	key := func(key string) func(*yaml.Node) string {
		return func(n *yaml.Node) string { return scalars(get(n, key)) }
	}
	upTo := func(separator string) func(*yaml.Node) string {
		return func(n *yaml.Node) string {
			name, _, _ := strings.Cut(strings.TrimLeft(n.Value, "-"), separator)
			return name
		}
	}
	switch path {
	case "write_files":
		return key("path")
	case "cairn.wifi", "cairn.health.probes":
		return key("name")
	case "cairn.modules":
		return upTo(" ")
	case "cairn.kernel_args", "cairn.cluster.kubelet_args", "cairn.cluster.kube_proxy_args", "cairn.cluster.kube_apiserver_args",
		"cairn.cluster.kube_controller_manager_args", "cairn.cluster.kube_scheduler_args":
		return upTo("=")
	case "cairn.taints":
		return func(n *yaml.Node) string {
			keyAndValue, effect, _ := strings.Cut(n.Value, ":")
			key, _, _ := strings.Cut(keyAndValue, "=")
			return key + ":" + effect
		}
	case "init_cmd", "boot_cmd", "run_cmd", "cairn.network.ca_certs", "cairn.network.firewall.open", "cairn.cluster.tls_sans",
		"cairn.cluster.disable", "cairn.health.critical_pods":
		return scalars
	}
	return nil
}

// scalars returns all keys and values of a tree, for comparing it. n may be nil.
func scalars(n *yaml.Node) string {
	var all strings.Builder
	if n != nil {
		walk(n, func(n *yaml.Node) {
			if n.Kind == yaml.ScalarNode && !isNull(n) {
				all.WriteString(n.Value + "\x00")
			}
		})
	}
	return all.String()
}

// listed returns the entries of a list, which may be written as its only value.
func listed(n *yaml.Node) []*yaml.Node {
	if n != nil && n.Kind == yaml.ScalarNode && !empty(n) {
		return []*yaml.Node{n}
	}
	return entries(n)
}

// list returns the list old with the entries of from: each in the place of those with its name, or at the end. An empty list stays empty.
func (p *Patched) list(old, from *yaml.Node, name func(*yaml.Node) string, path string) *yaml.Node {
	given := map[string][]*yaml.Node{}
	for _, entry := range listed(from) {
		given[name(entry)] = append(given[name(entry)], entry)
	}
	if len(given) == 0 || !slices.ContainsFunc(listed(old), func(entry *yaml.Node) bool { return given[name(entry)] == nil }) {
		return from
	}
	p.Extended = append(p.Extended, path)
	out, placed := &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq"}, map[string]bool{}
	for _, entry := range listed(old) {
		if name := name(entry); given[name] == nil {
			out.Content = append(out.Content, entry)
		} else if !placed[name] {
			out.Content, placed[name] = append(out.Content, given[name]...), true
		}
	}
	for _, entry := range listed(from) {
		if !placed[name(entry)] {
			out.Content = append(out.Content, entry)
		}
	}
	return out
}

// rewritten returns root as a config file, between the first and the last comment of old.
func rewritten(old Source, root *yaml.Node) ([]byte, error) {
	var doc, again yaml.Node
	_ = yaml.Unmarshal(yamltext.New(old.Data).Data, &doc) // only for those comments
	doc.Kind, doc.Content = yaml.DocumentNode, []*yaml.Node{root}
	// Some texts do not survive in a block.
	if text, err := format(&doc); err == nil && yaml.Unmarshal(text, &again) == nil && scalars(&again) == scalars(root) {
		return text, nil
	}
	return encode(&doc)
}

// Overridden returns the keys of file that have no effect, because one of the later sources gives another value.
func Overridden(file Source, later []Source) (all Problems) {
	over := merged(later)
	var compare func(own, winner *yaml.Node, path string)
	compare = func(own, winner *yaml.Node, path string) {
		switch {
		case winner == nil:
		case own.Kind == yaml.MappingNode && (over.files[winner] == "" || len(winner.Content) == 0):
			at := positions(winner)
			for pair := range slices.Chunk(own.Content, 2) {
				if i, there := at[pair[0].Value]; there {
					compare(pair[1], winner.Content[i+1], join(path, keyText(pair[0].Value)))
				}
			}
		case scalars(own) != scalars(winner):
			at := over.placeOf(winner, path)
			at.Message = "this overrides the value of " + file.Name + "; change it there"
			all = append(all, Problem(at))
		}
	}
	compare(merged([]Source{file}).root, over.root, "")
	return all
}

// Origin returns the name of the source that decides the value at a path such as cairn.token, or "" if none gives it.
func Origin(sources []Source, path string) string {
	return salvaged(sources).at(strings.Split(path, ".")...).File
}
