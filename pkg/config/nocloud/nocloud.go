// Package nocloud translates the files of cloud-init's data source NoCloud into Cairn's keys. Proxmox, virt-install, cloud-localds and
// Raspberry Pi Imager write them.
//
// It turns one YAML tree into another, in which each value keeps its line. Package config checks the result like any config file, so
// this package checks no address, key or name.
package nocloud

import (
	"bytes"
	"path"

	"go.yaml.in/yaml/v3"
)

// Label is that of a volume with the files, in small or capital letters.
const Label = "cidata"

// The names of the files.
const (
	MetaData      = "meta-data"
	VendorData    = "vendor-data"
	NetworkConfig = "network-config"
	UserData      = "user-data"
)

// Files are all files that are read. Later ones win.
var Files = []string{MetaData, VendorData, NetworkConfig, UserData}

// Note is a warning about a key of the user's file, or an error. It quotes no value.
type Note struct {
	Line    int
	Path    string
	Message string
	Refused bool // the file must not be used
}

// Translate returns the tree of a config file for root, which is the mapping in the file with that name and text. It may change root.
//
// It knows meta-data and network-config by their names. It knows user-data as cloud-init does, by the first line #cloud-config, so that
// file may have any name. It returns all other files as they are, and also those of k3OS, which ignored cloud-init's keys.
func Translate(name string, text []byte, root *yaml.Node) (*yaml.Node, []Note) {
	t := &translator{out: mapping(root.Line)}
	first, _, _ := bytes.Cut(bytes.TrimSpace(text), []byte("\n"))
	switch base := path.Base(name); {
	case base == MetaData:
		t.metaData(t.object(value{Node: root}))
	case base == NetworkConfig:
		t.networkConfig(t.object(value{Node: root}))
	case string(bytes.TrimSpace(first)) == "#cloud-config" && child(root, "k3os") == nil:
		t.out = root
		t.userData(object{value{Node: root}})
	default:
		return root, nil
	}
	return t.out, t.notes
}

// translator translates one file.
type translator struct {
	out   *yaml.Node
	notes []Note
}

func (t *translator) warn(v value, message string) {
	t.notes = append(t.notes, Note{Line: v.Line, Path: v.path, Message: message})
}

func (t *translator) refuse(v value, message string) {
	t.notes = append(t.notes, Note{Line: v.Line, Path: v.path, Message: message, Refused: true})
}

// metaData skips the keys that it does not know: they describe the instance, and ask for nothing.
func (t *translator) metaData(o object) {
	if name := first(o.take("local-hostname"), o.take("local_hostname"), o.take("hostname")); name.given() {
		put(t.out, name.Node, "hostname")
	}
	keys := o.take("public-keys")
	if keys.given() && keys.Kind == yaml.MappingNode { // by their names
		for _, named := range t.object(keys).entries() {
			extend(t.out, lines(named.value), "ssh_authorized_keys")
		}
	} else {
		extend(t.out, lines(keys), "ssh_authorized_keys")
	}
	for _, key := range []string{"network-interfaces", "interfaces"} {
		if v := o.take(key); v.given() {
			t.refuse(v, "Cairn does not read the format of /etc/network/interfaces; write the file network-config")
		}
	}
	if v := o.take("seedfrom"); v.given() {
		t.refuse(v, "Cairn fetches no configuration from elsewhere; put user-data beside this file")
	}
}
