package config

import (
	"reflect"
	"slices"

	"go.yaml.in/yaml/v3"
)

// kairosKeys are keys of the top level that Kairos has, and neither Cairn nor cloud-init.
var kairosKeys = []string{
	"k3s", "k3s-agent", "k0s", "k0s-worker", "p2p", "kubevip", "stages", "bundles", "kcrypt", "grub_options", "config_url",
	"cloud-init-paths", "bind-pcrs", "bind-public-pcrs", "logs", "phonehome", "ssh-source", "p2p-source", "image-checksum",
}

const migrateKairos = "translate it with `cairnctl config migrate FILE`; see `cairnctl help kairos`"

// kairosTemplate matches a template that Kairos fills in with facts of the machine.
var kairosTemplate = compiled(`\{\{[^}]*\.(MachineID|Random|UUID|Values)\b[^}]*\}\}`)

// kairosKey returns the first key that shows root to be a config file of Kairos, or nil.
func kairosKey(root *yaml.Node) *yaml.Node {
	for pair := range slices.Chunk(root.Content, 2) {
		key, value := pair[0], pair[1]
		switch {
		case slices.Contains(kairosKeys, key.Value):
			return key
		case key.Value == "hostname" && kairosTemplate().MatchString(value.Value):
			return key
		case key.Value == "install" && (get(root, "users") != nil || !isOwnInstall(value)):
			return key
		}
	}
	return nil
}

// isOwnInstall reports whether n could be cairn.install in the wrong place.
func isOwnInstall(n *yaml.Node) bool {
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		if !has(reflect.TypeFor[Install](), n.Content[i].Value) || n.Content[i+1].Value == "auto" {
			return false
		}
	}
	return true
}
