package config

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/config/nocloud"
)

// kairosUser is the user that every image of Kairos has. It may use sudo, and its manual gives it its name as the password.
const kairosUser = "kairos"

// findAdmins notes the users of a file: those of the top level, and those of its stages.
func (k *kairos) findAdmins(root *yaml.Node) {
	note := func(name string, user *yaml.Node) {
		// Kairos reads no sudo rule, and has no user rancher.
		groups := &yaml.Node{Kind: yaml.MappingNode}
		if n := get(user, "groups"); n != nil {
			childOf(groups, "groups", n)
		}
		k.admins[name] = k.isAdmin(name) || nocloud.Administrator(groups)
	}
	for _, user := range entries(get(root, "users")) {
		note(valueOf(get(user, "name")), user)
	}
	for _, stage := range kairosStages() {
		for _, step := range entries(get(root, "stages", stage.name)) {
			if users := get(step, "users"); users != nil && users.Kind == yaml.MappingNode && condition(step) == "" {
				for pair := range slices.Chunk(users.Content, 2) {
					note(pair[0].Value, pair[1])
				}
			}
		}
	}
}

func (k *kairos) isAdmin(name string) bool {
	return name == "root" || name == kairosUser || k.admins[name]
}

const noAdmin = "Cairn has only the user root, and this user may not become root"

// user gives the keys and the password of an administrator to root.
func (k *kairos) user(name string, user kairosEntry) {
	if !k.isAdmin(name) {
		k.leaveOut(user, noAdmin)
		return
	}
	k.r.warn(user.Node, user.path, "Cairn has only the user root: this user's keys let root in, and its account is left out")
	for key, e := range k.pairs(user.Node, user.path) {
		switch key {
		case "ssh_authorized_keys", "ssh-authorized-keys":
			k.addAll("ssh_authorized_keys", e)
		case "passwd":
			k.passwd(e, isTrue(get(user.Node, "lock_passwd")))
		}
	}
}

func (k *kairos) passwd(e kairosEntry, locked bool) {
	switch {
	case locked || strings.HasPrefix(e.Value, "!") || strings.HasPrefix(e.Value, "*"):
		k.leaveOut(e, "the password is locked")
	case e.Value == kairosUser:
		k.leaveOut(e, "everybody knows this password; for a login on the console choose a cairn.password")
	case k.password != "" && k.password != e.Value:
		k.leaveOut(e, "root has the password of an earlier user")
	default:
		k.password = e.Value
		k.set("cairn.password", e)
		k.r.warn(e.Node, e.path, "becomes root's password on the console; ssh takes only keys")
	}
}

// commonKeys translates the keys of the top level. Kairos gives them to all users of the file, or to root if it has none.
func (k *kairos) commonKeys(e kairosEntry) {
	toRoot := len(k.admins) == 0
	for _, admin := range k.admins {
		toRoot = toRoot || admin
	}
	if toRoot {
		k.addAll("ssh_authorized_keys", e)
	} else {
		k.leaveOut(e, "Cairn has only the user root, and no user with these keys may become root")
	}
}

// keysByUser translates the authorized_keys of a step.
func (k *kairos) keysByUser(users kairosEntry) {
	for name, e := range k.pairs(users.Node, users.path) {
		if k.isAdmin(name) {
			k.addAll("ssh_authorized_keys", e)
		} else {
			k.leaveOut(e, noAdmin)
		}
	}
}
