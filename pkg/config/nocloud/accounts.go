package nocloud

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
)

// access is who may log in as root, the only user here: the default user, and all others that cloud-init would let become root.
type access struct {
	*translator
	names     []string // of those users
	keys      []value
	passwords []value // the first one that works counts
}

func (t *translator) accounts(o object) {
	a := &access{translator: t, names: []string{"root"}}
	a.imports(o.take("ssh_import_id"))
	a.passwords = o.take("password").list()
	if user := o.take("user"); user.given() && user.Kind == yaml.MappingNode {
		a.administrator(t.object(user))
	} else if user.given() {
		a.named(user)
	}
	for _, user := range o.take("users").list() {
		switch {
		case user.text() == "default":
		case Administrator(user.Node):
			a.administrator(t.object(user))
		default:
			t.warn(user, "ignored: Cairn has only the user root, and this user may not become root; its keys and password let nobody in")
		}
	}
	a.chpasswd(t.object(o.take("chpasswd")))
	extend(t.out, distinct(a.keys), "ssh_authorized_keys")
	a.choosePassword()
}

func (a *access) named(name value) {
	a.names = append(a.names, name.text())
	if name.text() != "root" {
		a.warn(name, "Cairn has only the user root: log in as root, with this user's keys")
	}
}

func (a *access) administrator(user object) {
	if name := user.take("name"); name.given() {
		a.named(name)
	}
	for _, key := range []string{"expiredate", "inactive", "ssh_redirect_user"} {
		if v := user.take(key); v.given() && !v.off() {
			a.refuse(v, "Cairn cannot limit a login that way, and this user would be root for good; delete the key or the user")
		}
	}
	a.keys = slices.Concat(a.keys, user.take("ssh_authorized_keys").list(), user.take("ssh-authorized-keys").list())
	a.imports(first(user.take("ssh_import_id"), user.take("ssh-import-id")))
	password := first(user.take("hashed_passwd"), user.take("plain_text_passwd"), user.take("passwd"))
	if unlocked := first(user.take("lock_passwd"), user.take("lock-passwd")).off(); unlocked { // cloud-init locks by default
		a.passwords = append(a.passwords, password.list()...)
	}
}

// imports adds the accounts of ssh-import-id(1), whose default is Launchpad.
func (a *access) imports(ids value) {
	for _, id := range ids.list() {
		if name, ok := strings.CutPrefix(id.text(), "gh:"); ok {
			a.keys = append(a.keys, id.with("github:"+name))
		} else {
			a.keys = append(a.keys, id.with("https://launchpad.net/~"+strings.TrimPrefix(id.text(), "lp:")+"/+sshkeys"))
		}
	}
}

func (a *access) chpasswd(o object) {
	set := func(name string, password value) {
		switch {
		case !password.given():
		case name == "root":
			a.passwords = slices.Insert(a.passwords, 0, password)
		case slices.Contains(a.names, name):
			a.passwords = append(a.passwords, password)
		default:
			a.warn(password, "ignored: Cairn has only the user root, and this file does not let this user become root")
		}
	}
	for _, line := range lines(o.take("list")) {
		name, password, found := strings.Cut(line.text(), ":")
		if !found {
			a.refuse(line, "must be NAME:PASSWORD")
		}
		set(name, line.with(password))
	}
	for _, v := range o.take("users").list() {
		user := a.object(v)
		password := user.take("password")
		if user.take("type").text() == "RANDOM" {
			password = v.with("RANDOM")
		}
		set(user.take("name").text(), password)
		a.finish(user)
	}
	if expire := o.take("expire"); expire.on() {
		a.warn(expire, "ignored: the password does not expire; it works only on the console")
	}
	a.finish(o)
}

// choosePassword leaves out what cannot work. That locks the console, and must not cost the machine its SSH keys.
func (a *access) choosePassword() {
	var chosen value
	for _, password := range a.passwords {
		switch text := password.text(); {
		case text == "R" || text == "RANDOM":
			a.warn(password, "ignored: Cairn makes no random password")
		case strings.HasPrefix(text, "!") && (len(text) < 3 || text[1] == '$'), text == "*": // shadow(5): locked
		case unknownHash().MatchString(text):
			a.warn(password, "ignored: the console cannot check this kind of hash; make one with `openssl passwd -6`")
		case !chosen.given():
			chosen = password
		case text != chosen.text():
			a.warn(password, "ignored: Cairn has only the user root, who gets another password of this file")
		}
	}
	putGiven(a.out, chosen, "cairn", "password")
}

var (
	// unknownHash matches yescrypt, which Raspberry Pi Imager writes, scrypt and bcrypt.
	unknownHash = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\$(g?y|7|2[abxy]?)\$`) })
	// mayDoAll matches a rule of sudoers(5) that allows every command as root.
	mayDoAll = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^\s*ALL\s*=\s*(\((ALL|root)(:\w+)?\))?\s*(NOPASSWD:)?\s*ALL\s*$`)
	})
)

// Administrator reports whether an entry of cloud-init's users is root, or may become root.
func Administrator(user *yaml.Node) bool {
	has := func(key string, words ...string) bool {
		return slices.ContainsFunc(value{Node: child(user, key)}.list(), func(v value) bool {
			given := strings.FieldsFunc(v.text(), func(r rune) bool { return r == ',' || r == ' ' })
			return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(given, word) || child(v.Node, word) != nil })
		})
	}
	sudo := slices.ContainsFunc(value{Node: child(user, "sudo")}.list(), func(rule value) bool { return mayDoAll().MatchString(rule.text()) })
	return sudo || has("name", "root", "rancher") || has("groups", "sudo", "wheel", "admin")
}
