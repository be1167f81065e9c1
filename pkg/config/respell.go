package config

import (
	"path"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/config/nocloud"
	"github.com/cairn-os/cairn/pkg/usertext"
)

// fromCloudInit returns root in Cairn's keys if s is one of cloud-init's files.
func (r *reader) fromCloudInit(s Source, root *yaml.Node) *yaml.Node {
	root, notes := nocloud.Translate(s.Name, usertext.Decode(s.Data), root)
	for _, note := range notes {
		p := Problem{File: r.file, Line: note.Line, Path: note.Path, Message: note.Message}
		if note.Refused && !s.Accepted { // earlier releases ignored most keys of an administrator
			r.problems = append(r.problems, p)
		} else {
			r.warnings = append(r.warnings, p)
		}
	}
	return root
}

// respell rewrites what k3OS and cloud-init write in another way, before the reader checks the config file.
func (r *reader) respell(root *yaml.Node) {
	for _, file := range entries(spelled(root, "write_files")) {
		binaryContent(file)
	}
	for _, key := range entries(spelled(root, "ssh_authorized_keys")) {
		if key.Kind == yaml.MappingNode && len(key.Content) == 2 { // "- github: ana", with a space
			if link := key.Content[0].Value + ":" + key.Content[1].Value; KeyURL(link) != "" {
				*key = *text(link, key.Line)
			}
		}
	}
	if r.cairn {
		return
	}
	r.users(root)
	if name := spelled(root, "hostname"); get(root, "fqdn") != nil && name == nil {
		root.Content[index(root, "fqdn")].Value = "hostname"
	}
	if !r.k3os {
		return
	}
	if name := spelled(root, "hostname"); name != nil && hostname(name.Value) != "" {
		if plain := nodeName(name.Value); hostname(plain) == "" {
			r.warn(name, "hostname", "a node's name has no capitals and no _, so it is "+plain)
			name.Value = plain
		}
	}
	for _, file := range entries(spelled(root, "write_files")) {
		if p := get(file, "path"); p != nil && p.Kind == yaml.ScalarNode && !empty(p) {
			p.Value = path.Join("/", p.Value)
		}
	}
	// k3OS installed only when it was started to. A card with such a config file must not erase the machine's other disk.
	if k3os := get(root, "k3os"); r.file != CommandLineName {
		if install := take(k3os, "install"); install != nil && !empty(install) {
			r.warn(install, "cairn.install", "ignored below k3os:, so that no disk is erased by surprise; see `cairnctl help install`")
		}
	}
}

func nodeName(v string) string { return strings.ToLower(strings.ReplaceAll(v, "_", "-")) }

// spelled returns the value of a key of Config in a config file that is not checked yet, however it is spelled.
func spelled(root *yaml.Node, name string) *yaml.Node {
	for i := 0; i+1 < len(root.Content); i += 2 {
		if f, _ := lookup(reflect.TypeFor[Config](), root.Content[i].Value); f.name == name {
			return root.Content[i+1]
		}
	}
	return nil
}

// binaryContent turns "content: !!binary" into text with the encoding b64.
func binaryContent(file *yaml.Node) {
	content, encoding := get(file, "content"), get(file, "encoding")
	if content == nil || content.ShortTag() != "!!binary" {
		return
	}
	name := "b64"
	if encoding != nil && !empty(encoding) {
		if encoding.Value != "gz" && encoding.Value != "gzip" {
			return
		}
		name = "gz+b64"
	}
	take(file, "encoding")
	content.Tag = "!!str"
	file.Content = append(file.Content, text("encoding", content.Line), text(name, content.Line))
}

// users gives the keys of cloud-init's administrators to root, the only user here. It leaves the other users for the reader
// to report: their keys must not open root's account.
func (r *reader) users(root *yaml.Node) {
	users := get(root, "users")
	if len(entries(users)) == 0 {
		return
	}
	keys := spelled(root, "ssh_authorized_keys")
	switch {
	case keys == nil:
		keys = &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq", Line: users.Line}
	case empty(keys):
		*keys = yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq", Line: keys.Line}
	case keys.Kind != yaml.SequenceNode:
		one := *keys
		*keys = yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq", Line: one.Line, Content: []*yaml.Node{&one}}
	}
	users.Content = slices.DeleteFunc(users.Content, func(user *yaml.Node) bool {
		own := slices.Concat(entries(get(user, "ssh_authorized_keys")), entries(get(user, "ssh-authorized-keys")))
		if len(own) == 0 || !nocloud.Administrator(user) {
			return false
		}
		r.warn(user, "users", "Cairn has only the user root: this user's keys let root in, and the rest is ignored")
		keys.Content = append(keys.Content, own...)
		return true
	})
	if len(keys.Content) > 0 && spelled(root, "ssh_authorized_keys") == nil {
		root.Content = append(root.Content, text("ssh_authorized_keys", users.Line), keys)
	}
	if len(users.Content) == 0 {
		take(root, "users")
	}
}
