package config

import (
	"reflect"
	"slices"
	"strings"
)

// field is a key of a mapping, with its struct tags.
type field struct {
	name   string
	typ    reflect.Type
	check  string
	keys   string
	secret bool
	whole  bool
	fuzzy  bool
}

// fields returns the keys of the mapping that struct type t stands for.
func fields(t reflect.Type) []field {
	all := make([]field, 0, t.NumField())
	for i := range t.NumField() {
		f := t.Field(i)
		name, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		one := field{name: name, typ: f.Type, check: f.Tag.Get("check"), keys: f.Tag.Get("keys")}
		_, one.secret = f.Tag.Lookup("secret")
		_, one.whole = f.Tag.Lookup("whole")
		_, one.fuzzy = f.Tag.Lookup("k3os")
		all = append(all, one)
	}
	return all
}

// keys returns the fields of t, and k3s_args: config files have that key, and reading replaces it by those that it stands for.
func keys(t reflect.Type) []field {
	if t == reflect.TypeFor[Cairn]() {
		return append(fields(t), field{name: "k3s_args", typ: reflect.TypeFor[[]string](), secret: true, fuzzy: true})
	}
	return fields(t)
}

// lookup finds the key of struct type t that text spells.
func lookup(t reflect.Type, text string) (field, bool) {
	if t == reflect.TypeFor[Config]() && text == "k3os" {
		text = "cairn"
	}
	if t == reflect.TypeFor[WiFi]() && (text == "pass" || text == "password") { // as k3OS
		text = "passphrase"
	}
	all := keys(t)
	for _, f := range all {
		if f.name == text {
			return f, true
		}
	}
	for _, f := range all {
		if f.fuzzy && loose(f.name) == loose(text) {
			return f, true
		}
	}
	return field{}, false
}

// loose returns a key without the differences that k3OS ignores: camelCase and underscores, singular and plural.
func loose(key string) string {
	return strings.TrimSuffix(strings.ToLower(strings.ReplaceAll(key, "_", "")), "s")
}

// elsewhere has keys of k3OS and cloud-init that do not exist here, and what to tell their owners.
var elsewhere = map[string]string{
	"mode":      "the disk decides what is started; to install, see `cairnctl help install`",
	"users":     "Cairn has only the user root; give its keys as ssh_authorized_keys",
	"fqdn":      "the machine has one name; give it as hostname",
	"ethernets": "cloud-init's network settings are read only from a file named network-config",
	"packages":  "Cairn installs no packages; below a first line #cloud-config, such keys of cloud-init only cause a warning",
	"force_efi": "every installed disk starts by BIOS and by UEFI",
	"iso_url":   "the running system installs itself",
}

// unknown returns the message for a key that t does not have.
func unknown(t reflect.Type, text string) string {
	if message := elsewhere[text]; message != "" {
		return message
	}
	switch inTop, inCairn := has(reflect.TypeFor[Config](), text), has(reflect.TypeFor[Cairn](), text); {
	case t == reflect.TypeFor[Config]() && slices.Contains(kairosKeys, text):
		return "a key of Kairos; move it to a file of its own, and " + migrateKairos
	case t == reflect.TypeFor[Config]() && inCairn:
		return "unknown key here; it belongs below cairn"
	case t == reflect.TypeFor[Cairn]() && inTop:
		return "unknown key here; it belongs to the top level"
	}
	best, least := "", 3
	for _, f := range keys(t) {
		if d := distance(text, f.name); d < least && d < len(f.name) {
			best, least = f.name, d
		}
	}
	if best != "" {
		return "unknown key; did you mean " + best + "?"
	}
	return "unknown key; known here: " + names(t)
}

func has(t reflect.Type, text string) bool {
	_, ok := lookup(t, text)
	return ok
}

func names(t reflect.Type) string {
	var all []string
	for _, f := range fields(t) {
		all = append(all, f.name)
	}
	return strings.Join(all, ", ")
}

// distance returns the Levenshtein distance in bytes. Texts of very different length only get a large number.
func distance(a, b string) int {
	if len(a) > 2*len(b)+2 {
		return len(a)
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			diagonal, row[j+1] = row[j+1], min(diagonal+cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
