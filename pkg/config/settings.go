package config

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Setting is one value of a configuration.
type Setting struct {
	Path   string // "cairn.labels.store", "run_cmd[0]"
	Value  string
	Secret bool // do not print Value
}

// String returns the setting without a secret value.
func (s Setting) String() string {
	if s.Secret {
		return s.Path + " = (secret)"
	}
	return s.Path + " = " + s.Value
}

// MarshalJSON leaves out a secret value, as String does.
func (s Setting) MarshalJSON() ([]byte, error) {
	if s.Secret {
		s.Value = ""
	}
	return json.Marshal(struct {
		Path   string `json:"path"`
		Value  string `json:"value,omitempty"`
		Secret bool   `json:"secret,omitempty"`
	}(s))
}

// Settings returns all values that c has, in the order of the schema. Keys that the owner chose are sorted.
func (c *Config) Settings() []Setting {
	return settings(nil, reflect.ValueOf(*c), "", false)
}

func settings(all []Setting, v reflect.Value, path string, secret bool) []Setting {
	if v.IsZero() {
		return all // not given
	}
	switch v.Kind() {
	case reflect.Pointer:
		return settings(all, v.Elem(), path, secret)
	case reflect.Struct:
		for i, f := range fields(v.Type()) {
			all = settings(all, v.Field(i), join(path, f.name), secret || f.secret)
		}
	case reflect.Map:
		values := map[string]reflect.Value{}
		for _, key := range v.MapKeys() {
			values[key.String()] = v.MapIndex(key)
		}
		for _, key := range slices.Sorted(maps.Keys(values)) {
			all = entry(all, values[key], join(path, keyText(key)), secret)
		}
	case reflect.Slice:
		for i := range v.Len() {
			all = entry(all, v.Index(i), fmt.Sprintf("%s[%d]", path, i), secret)
		}
	default:
		all = append(all, Setting{path, value(v), secret})
	}
	return all
}

// entry returns the settings of a value that is there, even if it is empty.
func entry(all []Setting, v reflect.Value, path string, secret bool) []Setting {
	if v.IsZero() {
		return append(all, Setting{path, `""`, secret})
	}
	return settings(all, v, path, secret)
}

// value returns the value in one line.
func value(v reflect.Value) string {
	text := fmt.Sprint(v.Interface())
	if strings.ContainsFunc(text, func(r rune) bool { return r < ' ' }) {
		return fmt.Sprintf("%q", text)
	}
	return text
}

// Difference says what changed from one configuration to another, a line for each setting: "-" is gone, "+" is new. Secrets
// are named and not shown. SSH keys appear by fingerprint and comment.
func Difference(from, to *Config) []string {
	withoutKeys := func(c Config) []Setting {
		c.SSHAuthorizedKeys = nil
		return c.Settings()
	}
	before, after := withoutKeys(*from), withoutKeys(*to)
	was, is := map[string]string{}, map[string]string{}
	for _, s := range before {
		was[s.Path] = s.Value
	}
	for _, s := range after {
		is[s.Path] = s.Value
	}
	lines := keysOnlyIn(from, to, "-")
	for _, s := range before {
		if now, there := is[s.Path]; !there || now != s.Value {
			lines = append(lines, "- "+s.String())
		}
	}
	lines = append(lines, keysOnlyIn(to, from, "+")...)
	for _, s := range after {
		if then, there := was[s.Path]; !there || then != s.Value {
			lines = append(lines, "+ "+s.String())
		}
	}
	return lines
}
