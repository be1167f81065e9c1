package config

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// kairosStage is a stage that Kairos runs once in each boot, and the list that gets its commands.
type kairosStage struct{ name, commands string }

// kairosStages returns those stages in their order. The stage rootfs is not among them: it sees the initramfs, not the system.
func kairosStages() (all []kairosStage) {
	for _, s := range []kairosStage{{"initramfs", "init_cmd"}, {"fs", "boot_cmd"}, {"boot", "boot_cmd"}, {"network", "run_cmd"}} {
		for _, suffix := range []string{".before", "", ".after"} {
			all = append(all, kairosStage{s.name + suffix, s.commands})
		}
	}
	return all
}

func (k *kairos) stages(section kairosEntry) {
	left := map[string]kairosEntry{}
	for name, e := range k.pairs(section.Node, section.path) {
		left[name] = e
	}
	for _, stage := range kairosStages() {
		if steps, given := left[stage.name]; given {
			for step := range k.items(steps) {
				k.step(step, stage.commands)
			}
			delete(left, stage.name)
		}
	}
	for _, e := range left {
		k.leaveOut(e, "Cairn has no such stage, and would run its steps at every boot")
	}
}

// condition returns the key that limits a step to some machines or boots, or "".
func condition(step *yaml.Node) string {
	for i := 0; step.Kind == yaml.MappingNode && i < len(step.Content); i += 2 {
		key := step.Content[i].Value
		limits := key == "if" || key == "node" || strings.HasPrefix(key, "if_") || strings.HasPrefix(key, "only_")
		if limits && !empty(step.Content[i+1]) {
			return key
		}
	}
	return ""
}

// step translates one entry of a stage. Its commands go to the list with the name commands.
func (k *kairos) step(step kairosEntry, commands string) {
	if key := condition(step.Node); key != "" {
		k.leaveOut(step, "the whole step, because Cairn cannot test its "+keyText(key)+"; remove that key if the step is for this machine")
		return
	}
	var later []kairosEntry // they may need the step's directories
	for key, e := range k.pairs(step.Node, step.path) {
		switch key {
		case "name":
		case "commands":
			later = append(later, e)
		case "files":
			k.files(e)
		case "directories":
			k.directories(e, commands)
		case "hostname":
			k.hostname(e)
		case "users":
			for name, user := range k.pairs(e.Node, e.path) {
				k.user(name, user)
			}
		case "authorized_keys":
			k.keysByUser(e)
		case "sysctl":
			k.setAll("cairn.sysctls", e)
		case "modules":
			k.addAll("cairn.modules", e)
		case "dns":
			k.dns(e)
		case "timesyncd":
			k.timeServers(e)
		case "environment":
			if file := valueOf(get(step.Node, "environment_file")); file == "" || file == "/etc/environment" {
				k.setAll("cairn.environment", e)
			} else {
				k.leaveOut(e, "nothing in Cairn reads its environment_file; give variables of k3s as k3s.env")
			}
		case "environment_file":
		default:
			k.leaveOut(e, kairosAdvice[key])
		}
	}
	for _, e := range later {
		k.commands(e, commands)
	}
}

func (k *kairos) commands(list kairosEntry, to string) {
	k.once(list.Node, list.path, "check all commands: Cairn has busybox and no systemd, only run_cmd has a network, and a command that fails ends its list")
	k.addAll(to, list)
}

// files translates write_files, and the files of a step, which have numbers as their owner and group.
func (k *kairos) files(list kairosEntry) {
	for file := range k.items(list) {
		out := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Line: file.Line}
		for key, e := range k.pairs(file.Node, file.path) {
			switch key {
			case "path", "content", "encoding":
				childOf(out, key, e.Node)
			case "permissions", "owner", "group", "ownerstring":
			default:
				k.leaveOut(e, "")
			}
		}
		// Where Kairos is given no mode, only root may read the file.
		childOf(out, "permissions", text(cmp.Or(k.mode(file), "0600"), file.Line))
		if owner := k.owner(file); owner != "" {
			childOf(out, "owner", text(owner, file.Line))
		}
		k.add("write_files", kairosEntry{out, file.path})
	}
}

// directories turns the directories of a step into commands.
func (k *kairos) directories(list kairosEntry, to string) {
	for dir := range k.items(list) {
		for key, e := range k.pairs(dir.Node, dir.path) {
			if !slices.Contains([]string{"path", "permissions", "owner", "group"}, key) {
				k.leaveOut(e, "")
			}
		}
		path := strings.TrimSuffix(valueOf(get(dir.Node, "path")), "/")
		if message := filePath(path); message != "" {
			k.refuse(dir, "its path "+message)
			continue
		}
		if !isWritable(path + "/") {
			k.leaveOut(dir, shown(path)+" cannot be made; use a path below "+strings.Join(writable, " "))
			continue
		}
		path = "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
		command := "mkdir -p " + path
		if mode := k.mode(dir); mode != "" {
			command += " && chmod " + mode + " " + path
		}
		if owner := k.owner(dir); owner != "" {
			command += " && chown " + owner + " " + path
		}
		k.add(to, dir.with(command))
	}
}

// mode returns the octal digits of the permissions of a file or directory, or "". Kairos reads the number 420 as 0644.
func (k *kairos) mode(file kairosEntry) string {
	n := get(file.Node, "permissions")
	if n == nil || empty(n) {
		return ""
	}
	if octal, usual := decimalMode(n.Value); usual && n.ShortTag() == "!!int" {
		return octal
	}
	return k.checked(file, "permissions", normalForm("permissions", n.Value))
}

// owner returns the user and group of a file or directory, or "" for root's.
func (k *kairos) owner(file kairosEntry) string {
	owner := cmp.Or(valueOf(get(file.Node, "ownerstring")), valueOf(get(file.Node, "owner")), "0")
	if group := valueOf(get(file.Node, "group")); group != "" && !strings.Contains(owner, ":") {
		owner += ":" + group
	}
	if owner == "0" || owner == "0:0" {
		return ""
	}
	return k.checked(file, "owner", owner)
}

// checked returns the value of a file's key if it passes the check with that name, and else "".
func (k *kairos) checked(file kairosEntry, key, value string) string {
	if message := checks[key](value); message != "" {
		k.r.problem(file.Node, join(file.path, key), message)
		return ""
	}
	return value
}

func (k *kairos) dns(section kairosEntry) {
	for key, e := range k.pairs(section.Node, section.path) {
		switch {
		case key == "nameservers" || key == "search":
			k.addAll("cairn.network."+key, e)
		case key != "path" || e.Value != "/etc/resolv.conf":
			k.leaveOut(e, "")
		}
	}
}

func (k *kairos) timeServers(section kairosEntry) {
	for key, e := range k.pairs(section.Node, section.path) {
		if key != "NTP" {
			k.leaveOut(e, "")
			continue
		}
		for _, server := range k.words(e) {
			k.add("cairn.ntp_servers", e.with(server))
		}
	}
}
