package config

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/config/sshkey"
)

// reader checks a config file against the Go types and normalizes it: canonical keys, lists where lists belong, and
// scalars with the type of their key. The result decodes without surprises.
type reader struct {
	file     string
	part     bool // it reads a part of a mapping: it checks values, but not against each other
	cairn    bool // the config file has "cairn:"
	k3os     bool // it has "k3os:" instead
	strict   bool // an owner wrote it, and the machine has not run with it; see refuseNew
	unpacked int  // bytes of write_files so far
	problems Problems
	warnings Problems
}

func (r *reader) problem(n *yaml.Node, path, message string) {
	r.problems = append(r.problems, Problem{File: r.file, Line: n.Line, Path: path, Message: message})
}

func (r *reader) warn(n *yaml.Node, path, message string) {
	r.warnings = append(r.warnings, Problem{File: r.file, Line: n.Line, Path: path, Message: message})
}

// complain reports what k3OS ignored: as a warning in its config files, and as a problem in all others.
func (r *reader) complain(n *yaml.Node, path, message string) {
	if r.k3os {
		r.warn(n, path, "ignored: "+message)
	} else {
		r.problem(n, path, message)
	}
}

// refuseNew reports what an earlier release accepted: as a problem in a new config file, and as a warning in one that the machine or
// k3OS has run with. It reports whether that is a problem.
func (r *reader) refuseNew(n *yaml.Node, path, message string) bool {
	if !r.strict || r.k3os {
		r.warn(n, path, message)
		return false
	}
	r.problem(n, path, message)
	return true
}

// empty reports whether n is a key's missing value, or "".
func empty(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && (n.ShortTag() == "!!null" || n.Value == "")
}

// value reads n as the value of f. It returns nil if there is no usable value.
func (r *reader) value(n *yaml.Node, f field, path string) *yaml.Node {
	null := n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null"
	switch f.typ.Kind() {
	case reflect.Struct:
		if null {
			return nil // "cairn:" with only comments below it
		}
		return r.object(n, f.typ, path)
	case reflect.Map:
		if null {
			return nil
		}
		return r.table(n, f, path)
	case reflect.Slice:
		if null {
			return nil
		}
		return r.list(n, f, path)
	}
	return r.scalar(n, f, path)
}

func (r *reader) object(n *yaml.Node, t reflect.Type, path string) *yaml.Node {
	if n.Kind != yaml.MappingNode {
		r.problem(n, path, "must be keys and values, not "+kind(n))
		return nil
	}
	out := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Line: n.Line}
	seen := map[string]*yaml.Node{}
	before := len(r.problems)
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, child := n.Content[i], n.Content[i+1]
		if !r.isKey(key, path) {
			continue
		}
		f, ok := lookup(t, key.Value)
		if !ok {
			r.complain(key, refusedKey(path, n, key, child), unknown(t, key.Value))
			continue
		}
		at := join(path, f.name)
		if first, twice := seen[f.name]; twice {
			r.problem(key, at, twiceMessage(key, first))
			continue
		}
		seen[f.name] = key
		if empty(child) && !r.cairn {
			continue // k3OS's files are full of these
		}
		if v := r.value(child, f, at); v != nil {
			out.Content = append(out.Content, text(f.name, key.Line), v)
		}
	}
	if check := objectCheck(t); check != nil && !r.part && len(r.problems) == before {
		check(r, out, path)
	}
	if objectCheck(t) != nil && t != reflect.TypeFor[Cluster]() && len(r.problems) > before {
		return nil // its values only make sense together
	}
	return out
}

func twiceMessage(key, first *yaml.Node) string {
	switch {
	case first.Value == key.Value && first.Line > 0:
		return fmt.Sprintf("given twice, first on line %d", first.Line)
	case first.Line > 0:
		return fmt.Sprintf("given twice, first as %s on line %d", first.Value, first.Line)
	}
	return fmt.Sprintf("given twice, as %s and as %s", first.Value, key.Value)
}

func (r *reader) isKey(key *yaml.Node, path string) bool {
	if key.Kind == yaml.ScalarNode && key.ShortTag() != "!!null" && key.ShortTag() != "!!merge" {
		return true
	}
	r.problem(key, path, "a key must be a word, not "+keyKind(key))
	return false
}

func keyKind(key *yaml.Node) string {
	if key.Kind == yaml.ScalarNode && key.ShortTag() == "!!merge" {
		return "<<: merging is not supported, write the values out"
	}
	return kind(key)
}

// table reads a mapping whose keys the owner chose.
func (r *reader) table(n *yaml.Node, f field, path string) *yaml.Node {
	if n.Kind != yaml.MappingNode {
		r.problem(n, path, "must be keys and values, not "+kind(n))
		return nil
	}
	out := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Line: n.Line}
	seen := map[string]*yaml.Node{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, child := n.Content[i], n.Content[i+1]
		if !r.isKey(key, path) {
			continue
		}
		if message := checks[f.keys](key.Value); message != "" {
			r.problem(key, refusedKey(path, n, key, child), "bad key: "+message)
			continue
		}
		at := join(path, keyText(key.Value))
		if first, twice := seen[key.Value]; twice {
			r.problem(key, at, twiceMessage(key, first))
			continue
		}
		seen[key.Value] = key
		if empty(child) && f.typ.Elem().Kind() == reflect.String {
			child = text("", child.Line)
		}
		if v := r.value(child, field{typ: f.typ.Elem(), check: f.check}, at); v != nil {
			out.Content = append(out.Content, text(key.Value, key.Line), v)
		}
	}
	return out
}

func (r *reader) list(n *yaml.Node, f field, path string) *yaml.Node {
	out := &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq", Line: n.Line}
	element := field{typ: f.typ.Elem(), check: f.check}
	switch {
	case n.Kind == yaml.SequenceNode:
		for i, child := range n.Content {
			at := fmt.Sprintf("%s[%d]", path, i)
			if empty(child) && (r.k3os || child.ShortTag() == "!!null") {
				r.complain(child, at, "an empty entry; delete it")
			} else if v := r.value(child, element, at); v != nil {
				v.Column = i // for later messages: entries before this one may be dropped
				out.Content = append(out.Content, v)
			}
		}
	case n.Kind == yaml.ScalarNode && element.typ.Kind() == reflect.String:
		if v := r.value(n, element, path); v != nil { // as in k3OS, one value is a list of one
			out.Content = append(out.Content, v)
		}
	default:
		r.problem(n, path, "must be a list, not "+kind(n))
		return nil
	}
	return out
}

func (r *reader) scalar(n *yaml.Node, f field, path string) *yaml.Node {
	if n.Kind != yaml.ScalarNode {
		r.problem(n, path, "must be "+wanted(f.typ)+", not "+kind(n))
		return nil
	}
	if n.ShortTag() == "!!null" {
		r.problem(n, path, "no value; give one, or delete the key")
		return nil
	}
	if n.ShortTag() == "!!binary" {
		data, err := File{Content: n.Value, Encoding: "b64"}.Data()
		if err != nil || !utf8.Valid(data) {
			r.problem(n, path, "must be text in base64 after !!binary")
			return nil
		}
		n = text(string(data), n.Line)
		n.Style = yaml.DoubleQuotedStyle // it is exact
	}
	out := &yaml.Node{Kind: yaml.ScalarNode, Line: n.Line, Value: n.Value}
	var message string
	var ok bool
	switch f.typ.Kind() {
	case reflect.String:
		out.Tag = "!!str"
		if strings.Contains(n.Value, "\x00") {
			message = "must be text without a zero byte"
		} else if out.Value, ok = r.text(n, f.check, path); !ok {
			return nil
		}
	case reflect.Bool:
		out.Tag = "!!bool"
		if out.Value = boolean(n.Value); out.Value == "" {
			message = "must be true or false"
		}
	case reflect.Int:
		out.Tag = "!!int"
		message = "must be a whole number"
		if _, err := strconv.ParseInt(n.Value, 10, 32); err == nil && number().MatchString(n.Value) {
			message = checks[f.check](n.Value)
		}
	}
	if message == "" {
		return out
	}
	r.problem(n, path, message)
	return nil
}

// text returns the normal form of the text n, and whether that can be used.
func (r *reader) text(n *yaml.Node, check, path string) (string, bool) {
	if message := ambiguity(n, check); message != "" && r.refuseNew(n, path, message) {
		return "", false
	}
	if check == "sshKey" && KeyURL(n.Value) == "" {
		return r.sshKey(n, path)
	}
	value := normalForm(check, n.Value)
	switch message := checks[check](value); {
	case message == "":
		return value, true
	case check == "recipient" && strings.HasPrefix(value, "ssh-"): // earlier releases did not parse the whole key
		r.refuseNew(n, path, message)
	default:
		r.problem(n, path, message)
	}
	return "", false
}

// sshKey returns the line of authorized_keys for n, and whether there is one. A key that lets nobody in must not cost a running machine
// its other keys.
func (r *reader) sshKey(n *yaml.Node, path string) (string, bool) {
	line, err := sshkey.Normalize(n.Value)
	if err == nil {
		return line, true
	}
	message := err.Error()
	if errors.Is(err, sshkey.ErrNoKey) {
		message += "; or github:NAME, gitlab:NAME or a URL"
	}
	if line == "" && (!r.strict || r.k3os) {
		message = "ignored: " + message
	}
	return line, !r.refuseNew(n, path, message) && line != ""
}

// number matches what YAML also reads as a decimal number: no leading zero, no plus sign.
var number = compiled(`^(0|-?[1-9][0-9]*)$`)

func wanted(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Bool:
		return "true or false"
	case reflect.Int:
		return "a number"
	}
	return "text"
}

func text(value string, line int) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value, Line: line}
}

func join(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

// keyText returns a key as part of a path, quoted if necessary.
func keyText(key string) string {
	if plainKey().MatchString(key) {
		return key
	}
	return shown(key)
}

// refusedKey returns the path of a key of the mapping at path. If the key may be a value, it returns that of the mapping.
func refusedKey(path string, mapping, key, value *yaml.Node) string {
	if mayBeValue(mapping, key, value) {
		return path
	}
	return join(path, key.Value)
}

// mayBeValue reports whether YAML may have taken a value for a key, as in {password:secret} or {password: sec,ret}.
func mayBeValue(mapping, key, value *yaml.Node) bool {
	afterComma := mapping.Style&yaml.FlowStyle != 0 && value.ShortTag() == "!!null"
	return afterComma || !plainKey().MatchString(key.Value)
}

var plainKey = compiled(`^[A-Za-z0-9_./-]{1,80}$`)

// get returns the value at a path of keys below the mapping n, or nil.
func get(n *yaml.Node, keys ...string) *yaml.Node {
	for _, key := range keys {
		at := index(n, key)
		if at < 0 {
			return nil
		}
		n = n.Content[at+1]
	}
	return n
}

// index returns where key is in the mapping n, or -1. n may be nil, or something else.
func index(n *yaml.Node, key string) int {
	for i := 0; n != nil && n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return i
		}
	}
	return -1
}

// take removes key from the mapping n and returns its value, or nil.
func take(n *yaml.Node, key string) *yaml.Node {
	value := get(n, key)
	if at := index(n, key); at >= 0 {
		n.Content = slices.Delete(n.Content, at, at+2)
	}
	return value
}

// entries returns the entries of the list n; none if n is nil or something else.
func entries(n *yaml.Node) []*yaml.Node {
	if n == nil || n.Kind != yaml.SequenceNode {
		return nil
	}
	return n.Content
}

func element(path string, i int) string { return path + "[" + strconv.Itoa(i) + "]" }

func walk(n *yaml.Node, f func(*yaml.Node)) {
	f(n)
	for _, child := range n.Content {
		walk(child, f)
	}
}
