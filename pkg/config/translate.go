package config

import (
	"path"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/usertext"
)

// translate replaces what the merged tree says to k3s, connman and the shell by the keys that it stands for. No other code
// and no config file on a machine knows these forms.
func (m *merger) translate() {
	args := slices.Concat(m.k3sArgs(), m.k3sEnvironment())
	network := newConnman(m)
	m.rewrite("write_files", func(n *yaml.Node, at place) (keep bool) {
		f := decode[File](n)
		data, _ := f.Data() // the reader has checked it
		dir := path.Dir(f.Path)
		isYAML := path.Ext(f.Path) == ".yaml" || path.Ext(f.Path) == ".yml"
		switch {
		case !isWritable(f.Path):
			m.complain(at, shown(f.Path)+" cannot be written; use a path below "+strings.Join(writable, " "))
		case f.Path == k3sConfig || dir == k3sConfig+".d" && isYAML:
			args = append(args, m.k3sFile(at, path.Base(f.Path), data)...)
		case dir == connmanDir && path.Ext(f.Path) == ".config":
			network.file(at, string(usertext.Decode(data)))
		case path.Dir(dir) == connmanDir && path.Base(f.Path) == "settings":
			m.refuse(at, "connman's saved services are not read; write this interface as cairn.network, see `cairnctl help network`")
		case f.Encoding == "" && strings.HasPrefix(f.Content, "#!"):
			content := get(n, "content")
			content.Value = network.script(at, m.withoutBash(at, withoutUpdateCA(content.Value)))
			return true
		default:
			return true
		}
		return false
	})
	for _, key := range commandKeys {
		m.rewrite(key, func(n *yaml.Node, at place) (keep bool) {
			if zone := zoneCommand().FindStringSubmatch(n.Value); zone != nil {
				m.adopt(at, "", Config{Cairn: Cairn{TimeZone: zone[1]}})
				return false
			}
			n.Value = network.script(at, withoutUpdateCA(n.Value))
			return true
		})
	}
	m.rewrite("cairn.data_sources", func(n *yaml.Node, at place) (keep bool) {
		if n.Value != DataCD {
			m.complain(at, "Cairn does not ask the metadata service of "+n.Value+"; only "+DataCD+" is read")
		}
		return n.Value == DataCD
	})
	network.adopt()
	m.applyK3s(args)
}

// writable are the folders in which init can write files; see init/internal/system/mounts.go.
var writable = []string{"/etc/", "/var/", "/home/", "/opt/", "/usr/local/", "/root/", "/run/", "/tmp/"}

func isWritable(path string) bool {
	return slices.ContainsFunc(writable, func(dir string) bool { return strings.HasPrefix(path, dir) })
}

var (
	commandKeys = []string{"init_cmd", "boot_cmd", "run_cmd"}
	zoneCommand = compiled(`^\s*(?:sudo +)?(?:ln +-[a-z]+|cp) +/usr/share/zoneinfo/(\S+) +/etc/localtime\s*$`)
	bashLine    = compiled(`^#! ?(/usr)?/bin/(env +)?bash\b`)
)

// rewrite calls f for each entry of the list at path, and removes the entries that f does not keep.
func (m *merger) rewrite(path string, f func(n *yaml.Node, at place) (keep bool)) {
	list := get(m.root, strings.Split(path, ".")...)
	if list == nil {
		return
	}
	list.Content = slices.DeleteFunc(list.Content, func(n *yaml.Node) bool { return !f(n, m.entry(n, path)) })
}

// entry returns the place of an entry of the list at path.
func (m *merger) entry(n *yaml.Node, path string) place { return m.placeOf(n, element(path, n.Column)) }

// withoutBash gives a script of k3OS to the shell that Cairn has.
func (m *merger) withoutBash(at place, script string) string {
	if !m.k3os[at.File] || !bashLine().MatchString(script) {
		return script
	}
	m.warn(at, "Cairn has no bash, so /bin/sh runs this script; check that it works")
	return bashLine().ReplaceAllString(script, "#!/bin/sh")
}

// adopt adds the values of c as if the owner had written them at a place. Messages begin with label.
func (m *merger) adopt(at place, label string, c Config) {
	var tree yaml.Node
	if err := tree.Encode(c); err != nil {
		m.refuse(at, label+"not readable")
		return
	}
	m.adoptTree(&reader{}, at, label, &tree)
}

func (m *merger) adoptTree(r *reader, at place, label string, tree *yaml.Node) {
	tree = r.object(tree, reflect.TypeFor[Config](), "")
	for _, p := range r.problems {
		m.refuse(at, label+p.Message)
	}
	walk(tree, func(n *yaml.Node) { n.Line, m.files[n], m.standsIn[n] = at.Line, at.File, at.Path })
	from, _, _ := strings.Cut(strings.TrimPrefix(at.Path, "cairn."), "[")
	for _, key := range add(m.root, tree, "", origin(at.File, at.Line)+", "+from) {
		m.refuse(at, label+key+" is given as well, with another value; give it once")
	}
}

// add adds the values of the mapping from to the mapping into, and a comment to each new one. It joins lists. It returns
// the paths at which both have different values.
func add(into, from *yaml.Node, path, comment string) (conflicts []string) {
	for i := 0; i+1 < len(from.Content); i += 2 {
		key, value := from.Content[i], from.Content[i+1]
		given, at := get(into, key.Value), join(path, key.Value)
		if given == nil {
			given = &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
			if value.Kind != yaml.MappingNode {
				given, key.HeadComment = value, comment
			}
			into.Content = append(into.Content, key, given)
		}
		switch {
		case value.Kind == yaml.MappingNode:
			conflicts = append(conflicts, add(given, value, at, comment)...)
		case given.Value != value.Value:
			conflicts = append(conflicts, at)
		default:
			for _, n := range value.Content {
				if !slices.ContainsFunc(given.Content, func(have *yaml.Node) bool { return equal(have, n) }) {
					given.Content = append(given.Content, n)
				}
			}
		}
	}
	return conflicts
}

func equal(a, b *yaml.Node) bool {
	return a.Kind == b.Kind && a.Value == b.Value && slices.EqualFunc(a.Content, b.Content, equal)
}

var updateCA = compiled(`((/usr)?/s?bin/)?\bupdate-ca-certificates\b`)

// withoutUpdateCA puts true(1) in the place of update-ca-certificates. Init does its work after the commands.
func withoutUpdateCA(script string) string { return updateCA().ReplaceAllString(script, "true") }
