// Package change decides what a running machine must do to go from one configuration to another, and which changes it cannot follow.
package change

import (
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/config"
)

// Step is a part of the boot that init can do again.
type Step string

// The steps, in the order in which init does them.
const (
	Modules    Step = "modules"
	Sysctls    Step = "sysctls"
	Files      Step = "files"
	Keys       Step = "ssh keys"
	Names      Step = "name servers"
	Interfaces Step = "interfaces" // includes Names
)

// Plan is the way from one configuration to another.
type Plan struct {
	Changes []string `json:"changes"`           // the lines of config.Difference
	Steps   []Step   `json:"steps,omitempty"`   // to do again
	Restart []string `json:"restart,omitempty"` // processes, as far as the machine has them; pods keep running
	// Reboot names the keys that only a boot applies. If there are any, the machine must apply nothing before it.
	Reboot []string `json:"reboot,omitempty"`
}

// The live keys of a Kubernetes node, and those of a control plane.
const (
	nodeKeys    = "cairn.labels cairn.taints cairn.cluster.kubelet_args cairn.cluster.kube_proxy_args"
	controlKeys = "cairn.cluster.tls_sans cairn.cluster.audit cairn.cluster.pod_security cairn.cluster.disable cairn.cluster.kube_apiserver_args " +
		"cairn.cluster.profile cairn.cluster.kube_controller_manager_args cairn.cluster.kube_scheduler_args"
)

// live lists the keys that change without a boot, by the beginning of their paths.
var live = []struct {
	keys    string
	step    Step
	restart string
}{
	{"cairn.modules", Modules, ""},
	{"cairn.sysctls", Sysctls, ""},
	{"write_files", Files, "containerd"}, // for k3s's registries.yaml
	{"cairn.network.ca_certs", Files, "containerd control cairnd"},
	{"cairn.environment", Files, "containerd control node cairnd"},
	{"cairn.time_zone", Files, "cairnd"}, // for the schedule of backups and the window of upgrades
	{"ssh_authorized_keys", Keys, "cairnd"},
	{"cairn.dns_nameservers cairn.network.nameservers cairn.network.search", Names, "dns"},
	{"cairn.network.interfaces cairn.wifi", Interfaces, "control node dns cairnd"}, // for its links, which would time out first
	{nodeKeys + " cairn.network.firewall.open cairn.cluster.offline_start", "", "node"},
	{controlKeys, "", "control"},
	{"cairn.ntp_servers cairn.upgrade cairn.health cairn.backup cairn.fleet", "", "cairnd"},
	{"cairn.hub", "", "control node"}, // node keeps the firewall
	{"cairn.netboot", "", "node cairnd"},
	{"cairn.share_images", "", "containerd cairnd"},
	{"cairn.registries", "", "containerd"},
}

// Between returns the plan for a machine that runs with from.
func Between(from, to *config.Config) Plan {
	p := Plan{Changes: config.Difference(from, to)}
	var paths []string
	for _, line := range p.Changes {
		paths = append(paths, pathOf(line))
	}
	paths = append(paths, readers(from, to)...)
	for _, l := range live {
		before := len(paths)
		paths = slices.DeleteFunc(paths, func(path string) bool {
			return below(path, l.keys) && !needsBoot(path, from, to)
		})
		if len(paths) < before {
			p.Steps, p.Restart = add(p.Steps, l.step), add(p.Restart, strings.Fields(l.restart)...)
		}
	}
	p.Restart = add(p.Restart, dependents(from, to)...)
	for _, path := range paths {
		key, _, _ := strings.Cut(path, "[")
		p.Reboot = add(p.Reboot, key)
	}
	return p
}

// pathOf returns the path in a line of config.Difference.
func pathOf(line string) string {
	path, _, _ := strings.Cut(line[len("+ "):], " = ")
	return path
}

// below reports whether path begins with one of keys, which spaces separate.
func below(path, keys string) bool {
	return slices.ContainsFunc(strings.Fields(keys), func(key string) bool { return strings.HasPrefix(path, key) })
}

// readKeys may name a file that a process reads when it starts.
const readKeys = "cairn.cluster cairn.wifi cairn.datastore cairn.backup"

// readers returns the paths of the settings that name a file which write_files changes. They count as changed themselves.
func readers(from, to *config.Config) (paths []string) {
	written := map[config.File]bool{}
	for _, f := range from.WriteFiles {
		written[f] = true
	}
	changed := map[string]bool{}
	for _, f := range to.WriteFiles {
		changed[f.Path] = changed[f.Path] || !written[f]
	}
	for _, s := range to.Settings() {
		_, argument, _ := strings.Cut(s.Value, "=")
		if below(s.Path, readKeys) && (changed[s.Value] || changed[argument]) {
			paths = append(paths, s.Path)
		}
	}
	return paths
}

// dependents returns the processes that read only some values of a live key.
func dependents(from, to *config.Config) (restart []string) {
	resolvConf := func(c *config.Config) []string {
		return slices.DeleteFunc(slices.Clone(c.Cairn.Cluster.KubeletArgs), func(a string) bool { return !strings.HasPrefix(a, "resolv-conf=") })
	}
	if !slices.Equal(resolvConf(from), resolvConf(to)) {
		restart = append(restart, "dns")
	}
	if len(config.Difference(from.Inherited(), to.Inherited())) > 0 { // it tells the cluster what a replacement inherits
		restart = append(restart, "node")
	}
	if to.Cairn.Datastore.Kind() == config.SQL && !slices.Equal(from.Cairn.Network.CACerts, to.Cairn.Network.CACerts) {
		restart = append(restart, "store")
	}
	return restart
}

// Undone reports whether going back from tried to old leaves nothing of tried. The kernel keeps sysctls, modules and MTUs.
func Undone(tried, old *config.Config) bool {
	return !slices.ContainsFunc(config.Difference(tried, old), func(line string) bool {
		isMTU := strings.HasPrefix(line, "- cairn.network.interfaces") && strings.Contains(line, ".mtu = ")
		return strings.HasPrefix(line, "- cairn.sysctls") || strings.HasPrefix(line, "- cairn.modules") || isMTU
	})
}

// needsBoot has the exceptions to live: changes that add or remove a process, that need one which the machine lacks, or that the
// process join must see.
func needsBoot(path string, from, to *config.Config) bool {
	iscsi := func(c *config.Config) bool { return slices.Contains(c.Cairn.Modules, "iscsi_tcp") }
	switchesISCSI := strings.HasPrefix(path, "cairn.modules") && iscsi(from) != iscsi(to)
	witnessFirewall := strings.HasPrefix(path, "cairn.network.firewall") && to.EffectiveRole() == config.RoleWitness
	switchesFlannel := strings.HasPrefix(path, "cairn.cluster.disable") && from.Cairn.Cluster.Disabled("flannel") != to.Cairn.Cluster.Disabled("flannel")
	return switchesISCSI || witnessFirewall || switchesFlannel
}

// add appends the values that are not empty and not in list yet.
func add[T ~string](list []T, values ...T) []T {
	for _, v := range values {
		if v != "" && !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return list
}
