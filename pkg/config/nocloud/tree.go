package nocloud

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// value is a node of the user's file, with its path there. The Node of a missing value is nil.
type value struct {
	*yaml.Node
	path string
}

// given reports whether v is neither missing nor empty.
func (v value) given() bool {
	return v.Node != nil && (v.Kind != yaml.ScalarNode || v.ShortTag() != "!!null" && v.Value != "")
}

// asks reports whether v asks for something: it is given, and neither false nor without entries.
func (v value) asks() bool {
	return v.given() && !v.off() && (v.Kind == yaml.ScalarNode || len(v.Content) > 0)
}

// text returns "" for all but a scalar.
func (v value) text() string {
	if !v.given() {
		return ""
	}
	return v.Value
}

// on and off know the words of YAML 1.1, which cloud-init and netplan read.
func (v value) on() bool {
	return slices.Contains([]string{"true", "yes", "on", "y"}, strings.ToLower(v.text()))
}

func (v value) off() bool {
	return slices.Contains([]string{"false", "no", "off", "n"}, strings.ToLower(v.text()))
}

// list returns the entries of v. Any other value is a list of one.
func (v value) list() (all []value) {
	if !v.given() {
		return nil
	}
	if v.Kind != yaml.SequenceNode {
		return []value{v}
	}
	for i, n := range v.Content {
		all = append(all, value{n, fmt.Sprintf("%s[%d]", v.path, i)})
	}
	return all
}

// with returns another text at the place of v.
func (v value) with(text string) value { return value{scalar(text, v.Line), v.path} }

// lines is list, with each line of a text as an entry.
func lines(v value) (all []value) {
	for _, one := range v.list() {
		if one.Kind != yaml.ScalarNode {
			all = append(all, one)
		}
		for line := range strings.Lines(one.text()) {
			if strings.TrimSpace(line) != "" {
				all = append(all, one.with(strings.TrimSuffix(line, "\n")))
			}
		}
	}
	return all
}

// first returns the first value that is given.
func first(all ...value) value {
	if i := slices.IndexFunc(all, value.given); i >= 0 {
		return all[i]
	}
	return value{}
}

// object is a mapping of the user's file. The translation takes out the keys that it understands.
type object struct{ value }

// object returns v as a mapping. If v is missing or refused, the mapping is empty.
func (t *translator) object(v value) object {
	switch {
	case !v.given():
		line := 0
		if v.Node != nil {
			line = v.Line
		}
		return object{value{mapping(line), v.path}}
	case v.Kind != yaml.MappingNode:
		t.refuse(v, "must be keys and values")
		return object{value{mapping(v.Line), v.path}}
	}
	o, seen := object{v}, map[string]bool{}
	for _, e := range o.entries() {
		if seen[e.key.Value] {
			t.refuse(e.key, "given twice")
		}
		seen[e.key.Value] = true
	}
	return o
}

// entry is a key and its value. Both have the same path.
type entry struct{ key, value value }

func (o object) entries() (all []entry) {
	for i := 0; i+1 < len(o.Content); i += 2 {
		path := o.pathOf(o.Content[i], o.Content[i+1])
		all = append(all, entry{value{o.Content[i], path}, value{o.Content[i+1], path}})
	}
	return all
}

// pathOf leaves out a key that may be a part of a secret, as in {password:secret} or {password: sec,ret}.
func (o object) pathOf(key, n *yaml.Node) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-"
	afterComma := o.Style&yaml.FlowStyle != 0 && n.ShortTag() == "!!null"
	if afterComma || len(key.Value) > 40 || strings.Trim(key.Value, plain) != "" {
		return o.path
	}
	return strings.TrimPrefix(o.path+"."+key.Value, ".")
}

// take removes a key, and returns its value. The result has the line of the key if the value begins below it.
func (o object) take(key string) value {
	at := index(o.Node, key)
	if at < 0 {
		return value{}
	}
	v := value{o.Content[at+1], o.pathOf(o.Content[at], o.Content[at+1])}
	if v.Kind != yaml.ScalarNode {
		v.Line = o.Content[at].Line
	}
	o.Content = slices.Delete(o.Content, at, at+2)
	return v
}

// flag takes a key that is true or false.
func (t *translator) flag(o object, key string) bool {
	v := o.take(key)
	if v.given() && !v.on() && !v.off() {
		t.refuse(v, "must be true or false")
	}
	return v.on()
}

// ignore takes keys, and warns of those that are given.
func (t *translator) ignore(o object, why string, keys ...string) {
	for _, key := range keys {
		if v := o.take(key); v.given() {
			t.warn(v, "ignored: "+why)
		}
	}
}

// finish refuses the keys that nothing has taken.
func (t *translator) finish(o object) {
	for _, e := range o.entries() {
		t.refuse(e.key, "Cairn has no such setting, and cannot ignore it; delete the key")
	}
}

func mapping(line int) *yaml.Node {
	return &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Line: line}
}

func scalar(text string, line int) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: text, Line: line}
}

// index returns where key is in n, or -1.
func index(n *yaml.Node, key string) int {
	for i := 0; n != nil && n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return i
		}
	}
	return -1
}

func child(n *yaml.Node, key string) *yaml.Node {
	if at := index(n, key); at >= 0 {
		return n.Content[at+1]
	}
	return nil
}

// parent returns the mapping in which the last of keys belongs, and that key. It adds the mappings that are missing.
func parent(n *yaml.Node, line int, keys []string) (*yaml.Node, string) {
	for _, key := range keys[:len(keys)-1] {
		next := child(n, key)
		switch {
		case next != nil && !(value{Node: next}).given():
			*next = *mapping(next.Line)
		case next == nil || next.Kind != yaml.MappingNode:
			next = mapping(line)
			n.Content = append(n.Content, scalar(key, line), next)
		}
		n = next
	}
	return n, keys[len(keys)-1]
}

// put adds v below n. If the key is there already, package config reports both lines.
func put(n, v *yaml.Node, keys ...string) {
	n, key := parent(n, v.Line, keys)
	n.Content = append(n.Content, scalar(key, v.Line), v)
}

// putGiven is put for a value that may be missing.
func putGiven(n *yaml.Node, v value, keys ...string) {
	if v.given() {
		put(n, v.Node, keys...)
	}
}

// extend adds values to a list below n.
func extend(n *yaml.Node, values []value, keys ...string) {
	if len(values) == 0 {
		return
	}
	n, key := parent(n, values[0].Line, keys)
	if index(n, key) < 0 {
		put(n, scalar("", values[0].Line), key)
	}
	list := child(n, key)
	if old := *list; old.Kind != yaml.SequenceNode {
		*list = yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq", Line: old.Line}
		if (value{Node: &old}).given() {
			list.Content = []*yaml.Node{&old}
		}
	}
	for _, v := range values {
		list.Content = append(list.Content, v.Node)
	}
}

// distinct returns values without those whose text came before.
func distinct(values []value) []value {
	seen := map[string]bool{}
	return slices.DeleteFunc(values, func(v value) bool {
		again := v.text() != "" && seen[v.text()]
		seen[v.text()] = true
		return again
	})
}
