package nocloud

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
)

// group is keys of cloud-init for which one sentence says why Cairn lacks them.
type group struct{ keys, why string }

// meaningless are keys without which the machine is as safe, and keeps its data as well.
var meaningless = []group{
	{"packages package_update package_upgrade package_reboot_if_required apt_update apt_upgrade apt_reboot_if_required apt apt_pipelining " +
		"apk_repos yum_repos yum_repo_dir zypper snap drivers", "Cairn installs no packages; run programs as pods"},
	{"keyboard locale locale_configfile byobu_by_default", "the console has one language and one keyboard layout"},
	{"groups system_info", "Cairn has only the user root"},
	{"disable_root disable_root_opts", "Cairn has only the user root, so the keys let root in"},
	{"ssh_pwauth", "ssh takes keys only; a password works on the console"},
	{"swap", "Cairn swaps only to compressed memory; see cairn.zram"},
	{"rpi", "see `cairnctl help boards` for the Pi's interfaces"},
	{"preserve_hostname prefer_fqdn_over_hostname", "the key hostname names the machine"},
	{"final_message output reporting phone_home power_state random_seed updates datasource datasource_list manual_cache_clean merge_how " +
		"merge_type cloud_init_modules cloud_config_modules cloud_final_modules vendor_data grub_dpkg ssh ssh_genkeytypes " +
		"ssh_fp_console_blacklist ssh_key_console_blacklist ssh_publish_hostkeys authkey_hash", "cloud-init itself does not run here"},
	{"ubuntu_pro ubuntu_advantage landscape rh_subscription spacewalk lxd fan", "it is for another distribution"},
}

// unsafe are keys on which the owner's data or security may depend.
var unsafe = []group{
	{"disk_setup fs_setup mounts device_aliases", "Cairn would not prepare this disk, and the data would land on another; mount it by boot_cmd"},
	{"ssh_keys", "the machine makes its own host key, which clients that expect this one would refuse; delete the key"},
	{"wireguard", "Cairn would not make this tunnel; run it as a pod"},
	{"ansible chef puppet salt_minion mcollective", "Cairn would not run this program, nor what it sets up; delete the key"},
	{"rsyslog", "Cairn would not send its logs there; see `cairnctl help support`"},
	{"resolv_conf", "Cairn would ask other name servers; use cairn.network.nameservers"},
	{"network", "cloud-init does not read this here either; use the file network-config, or cairn.network"},
}

// fulfilled are keys that ask for what Cairn does anyway.
const fulfilled = "manage_etc_hosts create_hostname_file manage_resolv_conf growpart resize_rootfs enable_ssh ssh_deletekeys " +
	"ssh_quiet_keygen no_ssh_fingerprints allow_public_ssh_keys"

// userData changes o in place. It leaves Cairn's own keys for package config, and also unknown ones, which may be typing errors.
func (t *translator) userData(o object) {
	t.hostname(o)
	putGiven(t.out, o.take("timezone"), "cairn", "time_zone")
	t.accounts(o)
	t.ntp(t.object(o.take("ntp")))
	t.caCerts(t.object(first(o.take("ca_certs"), o.take("ca-certs"))))
	t.files(o)
	t.commands(o, "bootcmd")
	t.commands(o, "runcmd")
	for _, key := range strings.Fields(fulfilled) {
		switch v := o.take(key); {
		case v.off() && (key == "enable_ssh" || key == "allow_public_ssh_keys"):
			t.refuse(v, "each SSH key lets root in; delete this key, and the SSH keys that shall not")
		case key == "growpart" && (value{Node: child(v.Node, "mode")}).off(), key == "resize_rootfs" && v.off():
			t.warn(v, "ignored: the data partition always grows to the end of the disk")
		}
	}
	for _, g := range meaningless {
		for _, key := range strings.Fields(g.keys) {
			if v := o.take(key); v.asks() {
				t.warn(v, "ignored: "+g.why)
			}
		}
	}
	for _, g := range unsafe {
		for _, key := range strings.Fields(g.keys) {
			if v := o.take(key); v.asks() {
				t.refuse(v, g.why)
			}
		}
	}
}

func (t *translator) hostname(o object) {
	fqdn, name := o.take("fqdn"), value{Node: child(o.Node, "hostname")}
	switch {
	case !fqdn.given():
	case !name.given():
		o.take("hostname")
		put(t.out, fqdn.Node, "hostname")
	case !strings.HasPrefix(fqdn.text()+".", name.text()+"."):
		t.warn(fqdn, "ignored: the machine has one name, which hostname gives")
	}
}

func (t *translator) ntp(o object) {
	if enabled := o.take("enabled"); enabled.off() {
		t.warn(enabled, "ignored: Cairn always asks time servers")
	}
	extend(t.out, slices.Concat(o.take("servers").list(), o.take("pools").list()), "cairn", "ntp_servers")
	t.ignore(o, "Cairn has its own NTP client", "ntp_client", "config", "peers", "allow")
	t.finish(o)
}

func (t *translator) caCerts(o object) {
	extend(t.out, o.take("trusted").list(), "cairn", "network", "ca_certs")
	if v := first(o.take("remove_defaults"), o.take("remove-defaults")); v.given() && !v.off() {
		t.refuse(v, "Cairn would still trust the public CAs; delete the key")
	}
	t.finish(o)
}

// files turns the entries of write_files that append into commands, which run at each boot.
func (t *translator) files(o object) {
	list := value{child(o.Node, "write_files"), "write_files"}
	if !list.given() || list.Kind != yaml.SequenceNode {
		return
	}
	all := list.list()
	list.Content = nil
	for _, v := range all {
		f := object{v}
		f.take("defer") // it waits for users and packages
		if encoding := (value{Node: child(f.Node, "encoding")}); encoding.text() == "text/plain" {
			f.take("encoding")
		}
		if !t.flag(f, "append") {
			list.Content = append(list.Content, f.Node)
			continue
		}
		name := path.Clean(f.take("path").text())
		if !newAtEachBoot(name) || f.take("encoding").given() {
			t.refuse(v, "Cairn appends only plain text, and only to files of /etc that are new at each boot; write the whole file")
			continue
		}
		steps := []string{"mkdir -p " + quote(path.Dir(name)), "printf %s " + quote(f.take("content").text()) + " >> " + quote(name)}
		for _, set := range [][2]string{{"owner", "chown"}, {"permissions", "chmod"}} {
			if to := f.take(set[0]); to.given() {
				steps = append(steps, set[1]+" "+quote(to.text())+" "+quote(name))
			}
		}
		t.finish(f)
		extend(t.out, []value{v.with(strings.Join(steps, " && "))}, "init_cmd")
	}
}

// newAtEachBoot reports whether a file is in memory; see lastingEtc in init/internal/system/mounts.go.
func newAtEachBoot(name string) bool {
	below := func(dir string) bool { return strings.HasPrefix(name, dir) }
	return below("/etc/") && !slices.ContainsFunc([]string{"/etc/cni/", "/etc/cdi/", "/etc/kubernetes/"}, below)
}

// foreignCommand matches what Raspberry Pi Imager and virt-install add for other systems, and what people add for the guest agent. Here
// such a command would fail, and end its list.
var foreignCommand = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?:(?:localectl|setupcon|rfkill unblock) [^;&|\n]*(?:\|\| true)?` +
		`|systemctl (?:(?:enable|start|restart|--now) )+(?:ssh|qemu-guest-agent)(?:\.service)?(?: --now)?` +
		`|(?:sh -c '(?:echo|chmod)|chmod) [^;&|\n]*/etc/sudoers\.d/010_[\w.-]+-nopasswd['\\]*` +
		`|sh -c 'for f in /var/lib/systemd/rfkill/[^']*'` +
		`|(?:echo "[^"]*" >|touch) /etc/cloud/cloud-init\.disabled)$`)
})

// commands makes a line for the shell of each entry that is a list of arguments.
func (t *translator) commands(o object, key string) {
	list := value{child(o.Node, key), key}
	if !list.given() || list.Kind != yaml.SequenceNode {
		return
	}
	all := list.list()
	list.Content = nil
	for _, command := range all {
		nested := slices.ContainsFunc(command.Content, func(n *yaml.Node) bool { return n.Kind != yaml.ScalarNode })
		if command.Kind == yaml.SequenceNode && !nested {
			var words []string
			for _, word := range command.Content {
				words = append(words, quote(word.Value))
			}
			command = command.with(strings.Join(words, " "))
		}
		if foreignCommand().MatchString(command.text()) {
			t.warn(command, "ignored: this command is for another system")
		} else {
			list.Content = append(list.Content, command.Node)
		}
	}
	if key == "runcmd" && len(list.Content) > 0 {
		t.warn(value{o.Content[index(o.Node, key)], key}, "runs at every boot here, not only at the first; name it run_cmd if that is right")
	}
}

// quote returns word as one word of the shell.
func quote(word string) string {
	if word != "" && strings.Trim(word, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_./:-") == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
