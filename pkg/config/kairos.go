package config

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// kairos translates the config files of one Kairos machine into trees with Cairn's keys, which the reader then checks as it does
// k3OS's. Each key is translated or named: by a warning, or by a problem if the machine would be less safe, or in another cluster.
type kairos struct {
	// Of all files together:
	found    bool            // one is of Kairos
	enabled  map[string]bool // the sections k3s and k3s-agent
	admins   map[string]bool // the users, and whether each may become root
	password string          // that root has got
	told     map[string]bool // the warnings that are given only once
	origins  map[fileLine][]kairosOrigin

	// Of the file that is being translated:
	r   *reader
	out *yaml.Node
}

type fileLine struct {
	file string
	line int
}

// kairosOrigin says that the value of Cairn's key comes from the path of Kairos.
type kairosOrigin struct{ key, path string }

// newKairos collects what one file may say about the keys of another.
func newKairos(sources []Source) *kairos {
	k := &kairos{enabled: map[string]bool{}, admins: map[string]bool{}, told: map[string]bool{}, origins: map[fileLine][]kairosOrigin{}}
	for _, s := range sources {
		root, err := document(s.Name, s.Data)
		if err != nil || cmp.Or(get(root, "cairn"), get(root, "k3os"), get(root, "k3OS")) != nil {
			continue // the merger reports the error
		}
		for _, section := range []string{"k3s", "k3s-agent"} {
			if n := get(root, section, "enabled"); n != nil {
				k.enabled[section] = isTrue(n)
			}
		}
		k.findAdmins(root)
		k.found = k.found || kairosKey(root) != nil || k.admins[kairosUser]
	}
	return k
}

// translate returns the tree with Cairn's keys for that of a file.
func (k *kairos) translate(r *reader, root *yaml.Node) *yaml.Node {
	k.r, k.out = r, &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Line: root.Line}
	if !k.enabled["k3s"] && !k.enabled["k3s-agent"] {
		k.once(root, "", "neither k3s nor k3s-agent is enabled, but Cairn always runs Kubernetes: this machine begins a cluster")
	}
	for key, e := range k.pairs(root, "") {
		k.section(key, e)
	}
	return k.out
}

func (k *kairos) section(key string, e kairosEntry) {
	switch key {
	case "name": // a title
	case "k3s":
		k.k3s(e, RoleServer)
	case "k3s-agent":
		k.k3s(e, RoleAgent)
	case "hostname":
		k.hostname(e)
	case "users":
		for user := range k.items(e) {
			k.user(valueOf(get(user.Node, "name")), user)
		}
	case "ssh_authorized_keys":
		k.commonKeys(e)
	case "write_files":
		k.files(e)
	case "runcmd":
		k.commands(e, "run_cmd")
	case "stages":
		k.stages(e)
	case "install":
		k.install(e)
	case "grub_options":
		k.grubOptions(e)
	case "kubevip":
		k.kubeVIP(e)
	case "bind-pcrs", "bind-public-pcrs":
		k.encrypt(e)
	case "kcrypt":
		k.refuse(e, "Cairn unlocks its disk by a TPM or by Tang; remove this key, and check cairn.encryption in the output")
	case "p2p", "kairos":
		k.refuse(e, "Cairn has no peer-to-peer network, so each machine would begin its own cluster; replace this by k3s, or by k3s-agent with K3S_URL and K3S_TOKEN")
	case "k0s", "k0s-worker", "cluster":
		if !isFalse(get(e.Node, "enabled")) {
			k.refuse(e, "only the settings of k3s are translated; replace this by k3s, or by k3s-agent with K3S_URL and K3S_TOKEN")
		}
	case "config_url", "cloud-init-paths":
		k.refuse(e, "more of the configuration is there; remove this key, and give those files to this command too")
	default:
		k.leaveOut(e, kairosAdvice[key])
	}
}

// kairosAdvice says what to use in the place of a key, at whichever level that is.
var kairosAdvice = map[string]string{
	"bundles":          "put charts and manifests into the manifests directory; see `cairnctl help manifests`",
	"upgrade":          "see `cairnctl help upgrade`",
	"reset":            "see `cairnctl reset --help`",
	"verify":           "Cairn checks the signature of each release; see `cairnctl help release`",
	"cosign":           "Cairn checks the signature of each release; see `cairnctl help release`",
	"cosign-key":       "Cairn checks the signature of each release; see `cairnctl help release`",
	"env":              "give a proxy as cairn.environment",
	"growpart":         "the data partition grows by itself",
	"selinux":          "AppArmor confines pods here",
	"systemctl":        "Cairn has no systemd; run it as a pod, or by run_cmd",
	"packages":         "Cairn has no packages; run it as a pod",
	"downloads":        "give the file's content in write_files",
	"datasource":       "see cairn.data_sources",
	"layout":           "Cairn's partitions are fixed",
	"partitions":       "Cairn's partitions are fixed",
	"extra-partitions": "Cairn's partitions are fixed",
	"bind_mounts":      "keep data below /var",
}

func (k *kairos) k3s(section kairosEntry, role string) {
	if !k.enabled[section.path] {
		k.leaveOut(section, "it is not enabled")
		return
	}
	if role == RoleAgent && k.enabled["k3s"] {
		k.refuse(section, "k3s is enabled too, and a machine has one role; remove one of them")
	}
	k.set("cairn.role", section.with(role))
	for key, e := range k.pairs(section.Node, section.path) {
		switch key {
		case "enabled", "replace_args", "replace_env": // these two replace only what p2p sets
		case "args":
			k.addAll("cairn.k3s_args", e)
		case "env":
			k.setAll("cairn.environment", e)
		case "embedded_registry":
			k.set("cairn.share_images", e)
		default:
			k.leaveOut(e, "")
		}
	}
}

// hostname turns a name with a template into one to which Cairn adds its own suffix.
func (k *kairos) hostname(e kairosEntry) {
	if !kairosTemplate().MatchString(e.Value) {
		k.set("hostname", e)
		return
	}
	k.r.warn(e.Node, e.path, "Cairn fills in no template; it adds a suffix of its own, so the machine's name changes")
	if fixed := strings.Trim(kairosTemplate().ReplaceAllString(e.Value, ""), "-_. "); fixed != "" {
		k.set("hostname", e.with(fixed))
		k.set("cairn.cluster.unique_name", e.with("true"))
	}
}

func (k *kairos) install(section kairosEntry) {
	for key, e := range k.pairs(section.Node, section.path) {
		switch key {
		case "device", "auto", "reboot", "poweroff":
			k.once(section.Node, section.path, "left out, so that no disk is erased by surprise; for cairn.install see `cairnctl help install`")
		case "ssh_hardening": // ssh takes only keys here
		case "encrypted_partitions":
			k.encrypt(e)
		case "grub_options":
			k.grubOptions(e)
		default:
			k.leaveOut(e, kairosAdvice[key])
		}
	}
}

func (k *kairos) encrypt(e kairosEntry) {
	k.set("cairn.encryption.tpm", e.with("true"))
	k.r.warn(e.Node, e.path, "becomes cairn.encryption.tpm, which encrypts the data partition but not the seed; see `cairnctl help encryption`")
}

// kairosArgument matches the kernel arguments that only Kairos, its initramfs and its init read.
var kairosArgument = compiled(`^(rd\.|systemd\.|kairos\.|cos[.-]|stages\.|config_url|selinux|enforcing|security=)`)

func (k *kairos) grubOptions(section kairosEntry) {
	for key, e := range k.pairs(section.Node, section.path) {
		if key != "extra_cmdline" && key != "extra_active_cmdline" {
			k.leaveOut(e, "")
			continue
		}
		for _, word := range k.words(e) {
			if name, _, _ := strings.Cut(word, "="); kairosArgument().MatchString(word) || kernelArg(word) != "" {
				k.leaveOut(e, "Cairn does not take the kernel argument "+shown(name))
			} else {
				k.add("cairn.kernel_args", e.with(word))
			}
		}
	}
}

func (k *kairos) kubeVIP(section kairosEntry) {
	if isFalse(get(section.Node, "enabled")) || isFalse(get(section.Node, "enable")) {
		k.leaveOut(section, "it is not enabled")
		return
	}
	for key, e := range k.pairs(section.Node, section.path) {
		switch key {
		case "enabled", "enable":
		case "eip":
			k.set("cairn.cluster.virtual_ip", e)
		default:
			k.leaveOut(e, "")
		}
	}
}

// inOwnKeys gives problems with translated values the paths that the owner wrote.
func (k *kairos) inOwnKeys(all Problems) Problems {
	for i, p := range all {
		for _, o := range k.origins[fileLine{p.File, p.Line}] {
			if strings.HasPrefix(p.Path, o.key) {
				all[i].Path = o.path
			}
		}
	}
	return slices.Compact(all)
}

// kairosEntry is a value of a Kairos file, and its path there.
type kairosEntry struct {
	*yaml.Node
	path string
}

// with returns another value at the place of e.
func (e kairosEntry) with(value string) kairosEntry { return kairosEntry{text(value, e.Line), e.path} }

// pairs returns the keys of the mapping n that have a value.
func (k *kairos) pairs(n *yaml.Node, path string) iter.Seq2[string, kairosEntry] {
	return func(yield func(string, kairosEntry) bool) {
		if n.Kind != yaml.MappingNode {
			k.r.problem(n, path, "must be keys and values, not "+kind(n))
			return
		}
		seen := map[string]*yaml.Node{}
		for pair := range slices.Chunk(n.Content, 2) {
			key, value := pair[0], pair[1]
			at, first := refusedKey(path, n, key, value), seen[key.Value]
			seen[key.Value] = key
			if value.Kind != yaml.ScalarNode {
				value.Line = key.Line // that of a block is its first entry's
			}
			hasValue := !empty(value) && (value.Kind == yaml.ScalarNode || len(value.Content) > 0)
			switch {
			case !k.r.isKey(key, path):
			case first != nil:
				k.r.problem(key, at, twiceMessage(key, first))
			case hasValue && !yield(key.Value, kairosEntry{value, at}):
				return
			}
		}
	}
}

// items returns the entries of a list. One value is a list of one.
func (k *kairos) items(list kairosEntry) iter.Seq[kairosEntry] {
	var all []kairosEntry
	switch list.Kind {
	case yaml.ScalarNode:
		all = append(all, list)
	case yaml.MappingNode:
		k.refuse(list, "must be a list, not "+kind(list.Node))
	}
	for i, n := range entries(list.Node) {
		all = append(all, kairosEntry{n, element(list.path, i)})
	}
	return slices.Values(all)
}

// words returns the words of a text.
func (k *kairos) words(e kairosEntry) []string {
	if e.Kind != yaml.ScalarNode {
		k.refuse(e, "must be text, not "+kind(e.Node))
	}
	return strings.Fields(e.Value)
}

// slot returns the mapping that has the last key of a path of Cairn's, and that key. It notes that e goes there.
func (k *kairos) slot(path string, e kairosEntry) (*yaml.Node, string) {
	walk(e.Node, func(n *yaml.Node) {
		at := fileLine{k.r.file, n.Line}
		k.origins[at] = append(k.origins[at], kairosOrigin{path, e.path})
		if kairosTemplate().MatchString(n.Value) {
			k.r.problem(n, e.path, "Cairn fills in no template; write the value out")
		}
	})
	keys := strings.Split(path, ".")
	mapping := k.out
	for _, key := range keys[:len(keys)-1] {
		mapping = childOf(mapping, key, &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Line: e.Line})
	}
	return mapping, keys[len(keys)-1]
}

// childOf returns the value of key in a mapping. If there is none, it adds fresh.
func childOf(mapping *yaml.Node, key string, fresh *yaml.Node) *yaml.Node {
	if n := get(mapping, key); n != nil {
		return n
	}
	mapping.Content = append(mapping.Content, text(key, fresh.Line), fresh)
	return fresh
}

// set gives a key of Cairn's a value, in the place of an earlier one.
func (k *kairos) set(path string, e kairosEntry) {
	mapping, key := k.slot(path, e)
	take(mapping, key)
	childOf(mapping, key, e.Node)
}

// setAll copies the keys of a mapping into that at path.
func (k *kairos) setAll(path string, from kairosEntry) {
	for name, e := range k.pairs(from.Node, from.path) {
		mapping, key := k.slot(path, e)
		table := childOf(mapping, key, &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Line: e.Line})
		take(table, name)
		childOf(table, name, e.Node)
	}
}

// add adds an entry to the list at path.
func (k *kairos) add(path string, e kairosEntry) {
	mapping, key := k.slot(path, e)
	list := childOf(mapping, key, &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq", Line: e.Line})
	list.Content = append(list.Content, e.Node)
}

func (k *kairos) addAll(path string, list kairosEntry) {
	for e := range k.items(list) {
		k.add(path, e)
	}
}

func (k *kairos) refuse(e kairosEntry, message string) { k.r.problem(e.Node, e.path, message) }

func (k *kairos) leaveOut(e kairosEntry, why string) {
	k.r.warn(e.Node, e.path, "left out: "+cmp.Or(why, "Cairn has no such setting"))
}

// once gives a warning, unless it was given before.
func (k *kairos) once(n *yaml.Node, path, message string) {
	if !k.told[message] {
		k.told[message] = true
		k.r.warn(n, path, message)
	}
}

// valueOf returns the text of n, which may be nil.
func valueOf(n *yaml.Node) string {
	if n == nil {
		return ""
	}
	return n.Value
}

func isTrue(n *yaml.Node) bool  { return boolean(valueOf(n)) == "true" }
func isFalse(n *yaml.Node) bool { return boolean(valueOf(n)) == "false" }
