package config

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// unread are paths, by their beginning, of files that other systems read and Cairn does not, and what to do instead.
var unread = [][2]string{
	{"/etc/connman/", "use cairn.network"}, {connmanDir + "/", "use cairn.network"}, {"/etc/network/", "use cairn.network"},
	{"/etc/netplan/", "use cairn.network"}, {"/etc/resolv.conf", "use cairn.network.nameservers"}, {"/etc/wpa_supplicant", "use cairn.wifi"},
	{"/etc/systemd/network/", "use cairn.network"}, {"/etc/NetworkManager/", "use cairn.network"},
	{"/etc/init.d/", "run it as a pod, or by run_cmd"}, {"/etc/local.d/", "run it by run_cmd"}, {"/etc/systemd/", "run it as a pod, or by run_cmd"},
	{"/etc/conf.d/", "Cairn has no OpenRC"}, {"/etc/rc.conf", "Cairn has no OpenRC"}, {"/etc/udev/", "see `cairnctl help devices`"},
	{"/etc/cron", "use a CronJob"}, {"/etc/periodic/", "use a CronJob"}, {"/var/spool/cron/", "use a CronJob"},
	{"/etc/ssh/sshd_config", "ssh takes keys only, on port 22"}, {"/etc/ssh/ssh_host_", "the machine makes its own host key"},
	{"/home/rancher/.ssh/authorized_keys", "use ssh_authorized_keys"}, {"/etc/sudoers", "every login is root"},
	{"/etc/sysctl.", "use cairn.sysctls"}, {"/etc/modules", "use cairn.modules"}, {"/etc/modprobe.d/", "use cairn.modules or cairn.kernel_args"},
	{"/etc/fstab", "mount it by boot_cmd or run_cmd"}, {"/etc/chrony", "use cairn.ntp_servers"}, {"/etc/ntp", "use cairn.ntp_servers"},
	{"/etc/iptables/", "use cairn.network.firewall"},
	{"/var/lib/rancher/k3os/", "put it into this config file"},
	{"/var/lib/rancher/k3s/agent/etc/containerd/", "for mirrors use cairn.registries"}, {"/var/lib/rancher/k3s/server/tls/", "Cairn makes its own certificates"},
	{"/var/lib/rancher/k3s/server/token", "use cairn.token"}, {"/etc/rancher/node/", "a machine proves itself by its own key"},
}

// absentProgram finds programs of k3OS and of common distributions that Cairn lacks, where a command begins.
var absentProgram = compiled(`(?m)(?:^|[;&|(]|\bsudo\b)\s*(?:/[a-z/]*bin/)?(rc-service|rc-update|service|systemctl|apk|k3s|k3os|bash|curl|iptables|` +
	`apt|apt-get|dpkg|dnf|yum|zypper|snap|ufw|firewall-cmd|netplan|docker|python3|pip3?)(?:\s|$)`)

// checkEffects reports values that are right by themselves, and would not do what their owner expects.
func (m *merger) checkEffects(c *Config) {
	each := func(key string, f func(n *yaml.Node, at place)) {
		m.rewrite(key, func(n *yaml.Node, at place) bool { f(n, at); return true })
	}
	programs := func(n *yaml.Node, at place) {
		if found := absentProgram().FindStringSubmatch(n.Value); found != nil {
			m.warn(at, "Cairn has no program "+found[1]+"; a command that fails ends its list")
		} else if strings.Contains(n.Value, "sudo ") {
			m.warn(at, "scripts run as root and have no sudo; remove that word")
		}
	}
	each("write_files", func(n *yaml.Node, at place) {
		path := get(n, "path").Value
		if owner := get(n, "owner"); owner != nil && c.lacksOwner(owner.Value) {
			m.refuseNew(at, "its owner names a user or group that the machine lacks; give a number, such as 1000:1000")
		}
		i := slices.IndexFunc(unread, func(u [2]string) bool { return strings.HasPrefix(path, u[0]) })
		switch content := get(n, "content"); {
		case i >= 0:
			m.warn(at, "nothing in Cairn reads "+shown(path)+"; "+unread[i][1])
		case strings.HasPrefix(path, LocalCACerts) && !strings.HasSuffix(path, ".crt"):
			m.warn(at, "only files that end in .crt are trusted")
		case strings.Contains(path, "/server/manifests/") && c.EffectiveRole() != RoleServer:
			m.warn(at, "only servers apply manifests")
		case content != nil && strings.HasPrefix(content.Value, "#!"):
			programs(content, at)
		}
	})
	for _, key := range commandKeys {
		each(key, programs)
	}
	each("ssh_authorized_keys", func(n *yaml.Node, at place) {
		if strings.HasPrefix(n.Value, "http://") {
			m.complain(at, "whoever is on the network path can put a key into a download by http; use https")
		}
	})
	if c.Cairn.Cluster.UniqueName && len(c.Hostname) > 54 {
		m.problem("must be at most 54 characters, to leave room for the suffix of cairn.cluster.unique_name", "hostname")
	}
	for _, key := range []string{"disable", "virtual_ip"} {
		if c.EffectiveRole() != RoleServer && get(m.root, "cairn", "cluster", key) != nil {
			m.warn(m.at("cairn", "cluster", key), "counts only on servers, which decide for the whole cluster; set it there")
		}
	}
	if _, ok := c.Cairn.Labels[PublishLabel]; ok && c.EffectiveRole() != RoleServer {
		m.warn(m.at("cairn", "labels", PublishLabel), "an agent may not set this node label, so it is left out; set it with kubectl label node")
	}
}

// PublishLabel is k3s's label for the nodes that publish load balancers. On one node it takes them from all others, so an agent may
// not give it to itself.
const PublishLabel = "svccontroller.k3s.cattle.io/enablelb"
