package config

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// checkMerged checks the keys of the merged tree against each other, whatever source they come from. Each value is
// valid by itself. A problem names the place of the key that its owner would change.
func (m *merger) checkMerged(c *Config) {
	// A value that was refused is missing in c. Checks that would stumble over that are left out.
	refused := slices.Clone(m.problems)
	intact := func(paths ...string) bool {
		return !slices.ContainsFunc(refused, func(p Problem) bool {
			return p.Path == "" || p.Path == "cairn" || slices.ContainsFunc(paths, func(path string) bool { return strings.HasPrefix(p.Path, path) })
		})
	}
	translated := intact("cairn.k3s_args", "cairn.environment", "write_files")
	if translated && intact("cairn.role", "cairn.server_url", "cairn.token") {
		m.checkRole(c)
		m.checkTokens(c)
	}
	if translated && intact("cairn.server_url", "cairn.cluster.pod_cidr", "cairn.cluster.service_cidr") {
		m.checkNetworks(c.Cairn.Cluster, c.Cairn.ServerURL == "")
		m.checkVirtualIP(c.Cairn)
	}
	if intact("cairn.upgrade", "cairn.health") {
		m.checkUpgrades(c.Cairn)
	}
	if intact("cairn.network.interfaces", "cairn.wifi") {
		m.checkInterfaces(c.Cairn)
	}
	if intact("cairn.install") {
		m.checkInstall(c.Cairn.Install)
	}
	if intact("cairn.netboot", "cairn.network.interfaces", "cairn.role") {
		m.checkNetboot(c)
	}
	if translated && intact("cairn.backup", "ssh_authorized_keys", "cairn.role") {
		m.checkBackup(c)
	}
	if translated && intact("cairn.hub", "cairn.fleet", "cairn.role", "cairn.server_url") {
		m.checkFleet(c)
	}
	if m.owners {
		m.checkEffects(c)
	}
	if c.Cairn.WiFiCountry != "" && len(c.Cairn.WiFi) == 0 && intact("cairn.wifi") {
		m.problem("has no effect without cairn.wifi", "cairn", "wifi_country")
	}
	if len(strings.Join(c.Cairn.KernelArgs, " ")) > 400 { // GRUB reads them from one sector
		m.problem("must be at most 400 characters in all", "cairn", "kernel_args")
	}
	if m.owners {
		m.checkLabels(c.Cairn)
	}
	m.checkSerialConsole(c.Cairn)
	m.checkEncryption(c.Cairn)
	if zone, ok := c.Cairn.Labels[zoneLabel]; ok && c.Cairn.Cluster.Zone != "" && zone != c.Cairn.Cluster.Zone {
		m.problem("the label "+zoneLabel+" says another zone; give it once", "cairn", "cluster", "zone")
	}
	if c.Cairn.Cluster.Disabled("flannel") && c.Cairn.Cluster.Flannel != "" && c.Cairn.Cluster.Flannel != "none" {
		m.problem("flannel is among cairn.cluster.disable as well; remove one of the two", "cairn", "cluster", "flannel")
	}
}

const zoneLabel = "topology.kubernetes.io/zone"

// checkLabels refuses more labels and taints than a Node can take. They travel in its annotations, which hold 256 KiB in all.
func (m *merger) checkLabels(c Cairn) {
	const most = 64 << 10
	size, key := len(strings.Join(c.Taints, "")), "taints"
	for name, value := range c.Labels {
		size, key = size+len(name)+len(value), "labels"
	}
	if size > most {
		m.problem("labels and taints must have at most 64 KiB in all", "cairn", key)
	}
}

func (m *merger) checkRole(c *Config) {
	role := c.EffectiveRole()
	if role != RoleServer && c.Cairn.ServerURL == "" {
		m.lacks("a machine of this role needs cairn.server_url as well, the https://HOST:6443 of a server", "cairn", "role")
	}
	if c.Cairn.ServerURL != "" && c.Cairn.Token == "" {
		m.lacks("joining a server needs cairn.token as well; `cairnctl token create` prints one there", "cairn", "server_url")
	}
	if c.Cairn.AgentToken != "" && role != RoleServer {
		m.problem("belongs on the first server only; a machine of the role "+role+" joins by cairn.token", "cairn", "agent_token")
	}
	if c.Cairn.AgentToken != "" && c.Cairn.AgentToken == c.Cairn.Token {
		m.problem("must differ from cairn.token, which admits servers", "cairn", "agent_token")
	}
	if role != RoleServer && c.Cairn.Datastore.Endpoint != "" {
		m.problem("only servers talk to the datastore, and this machine is of the role "+role, "cairn", "datastore", "endpoint")
	}
}

// PlainConfigURL says why a config file is not fetched by http.
const PlainConfigURL = "with http:// any device on the way can read the config file and replace it; use https://"

func (m *merger) checkInstall(i Install) {
	asksToInstall := i.Device != "" || i.Silent
	hasOptions := i.Erase || i.PowerOff || i.ConfigURL != ""
	switch {
	case i.Silent && i.Device == Ask:
		m.problem("a silent installation cannot ask; name the disk, or delete this key if there is only one", "cairn", "install", "device")
	case partitionName().MatchString(i.Device):
		m.problem("is a partition; give a whole disk such as /dev/sda", "cairn", "install", "device")
	case (len(i.Cluster) > 0) != (i.ClusterCA != ""):
		m.problem("needs cluster and cluster_ca together", "cairn", "install")
	case len(i.Cluster) > 0 && (asksToInstall || hasOptions):
		m.problem("with cluster the approval says how to install; remove the other keys", "cairn", "install")
	case !i.Wanted() && hasOptions:
		m.complain(m.at("cairn", "install"), "has no effect without device or silent")
	case strings.HasPrefix(strings.ToLower(i.ConfigURL), "http://"):
		m.refuseNew(m.at("cairn", "install", "config_url"), PlainConfigURL)
	}
}

// checkNetworks checks the networks against each other. Where one is not given, it uses the default if the machine
// begins a cluster. On a machine that joins only the cluster knows it.
func (m *merger) checkNetworks(c Cluster, first bool) {
	given := "service_cidr"
	if len(c.ServiceCIDR) == 0 {
		given = "pod_cidr"
	}
	pods, services := c.PodCIDRs(), c.ServiceCIDRs()
	if first {
		pods, services = orDefault(pods, DefaultPodCIDR), orDefault(services, DefaultServiceCIDR)
	}
	for _, a := range c.NodeIPs() {
		if slices.ContainsFunc(slices.Concat(pods, services), func(p netip.Prefix) bool { return p.Contains(a) }) {
			m.problem("must be outside the pod network and the service network, not "+a.String(), "cairn", "cluster", "node_ip")
		}
	}
	if len(pods) == 0 || len(services) == 0 {
		return
	}
	place := []string{"cairn", "cluster", given}
	if !slices.EqualFunc(pods, services, func(a, b netip.Prefix) bool { return a.Addr().Is4() == b.Addr().Is4() }) {
		m.problem("pod_cidr and service_cidr must have the same address families in the same order; they are "+
			list(pods)+" and "+list(services), place...)
		return
	}
	for i := range pods {
		if pods[i].Overlaps(services[i]) {
			m.problem("the pod network and the service network must not overlap; they are "+
				pods[i].String()+" and "+services[i].String(), place...)
		}
	}
}

// checkVirtualIP refuses an address that the same configuration gives to something else.
func (m *merger) checkVirtualIP(c Cairn) {
	ip, err := netip.ParseAddr(c.Cluster.VirtualIP)
	if err != nil {
		return // there is none
	}
	taken := slices.ContainsFunc(c.Networks(), func(p netip.Prefix) bool { return p.Contains(ip) })
	for _, i := range c.Network.Interfaces {
		taken = taken || i.Gateway == ip.String() || slices.ContainsFunc(prefixes(i.Addresses), func(p netip.Prefix) bool { return p.Addr() == ip })
	}
	if taken {
		m.problem("belongs to this machine, its gateway, pods or Services; choose a free address of the servers' network", "cairn", "cluster", "virtual_ip")
	}
}

// Networks returns the cluster's networks of pods and Services, as far as this machine's configuration decides them.
func (c Cairn) Networks() []netip.Prefix {
	if c.ServerURL != "" {
		return slices.Concat(c.Cluster.PodCIDRs(), c.Cluster.ServiceCIDRs())
	}
	return slices.Concat(orDefault(c.Cluster.PodCIDRs(), DefaultPodCIDR), orDefault(c.Cluster.ServiceCIDRs(), DefaultServiceCIDR))
}

func orDefault(given []netip.Prefix, text string) []netip.Prefix {
	if len(given) == 0 {
		return []netip.Prefix{netip.MustParsePrefix(text)}
	}
	return given
}

func list(all []netip.Prefix) string {
	text := ""
	for i, p := range all {
		if i > 0 {
			text += ", "
		}
		text += p.String()
	}
	return text
}

// place is where an owner wrote something. It is a Problem without a message.
type place Problem

// at returns the place of the value at a path of keys.
func (m *merger) at(keys ...string) place {
	return m.placeOf(get(m.root, keys...), strings.Join(keys, "."))
}

// placeOf returns the place of n, or of the first value in it if it comes from several sources.
func (m *merger) placeOf(n *yaml.Node, path string) place {
	for n != nil && m.files[n] == "" && len(n.Content) > 1 {
		n = n.Content[1]
	}
	if n == nil {
		return place{Path: path}
	}
	return place{File: m.files[n], Line: n.Line, Path: cmp.Or(m.standsIn[n], path)}
}

func (m *merger) refuse(at place, message string) {
	at.Message = message
	m.problems = append(m.problems, Problem(at))
}

func (m *merger) warn(at place, message string) {
	at.Message = message
	m.warnings = append(m.warnings, Problem(at))
}

// complain warns in a config file of k3OS, and refuses in all others.
func (m *merger) complain(at place, message string) {
	if m.k3os[at.File] {
		m.warn(at, message)
	} else {
		m.refuse(at, message)
	}
}

// refuseNew refuses what an earlier release accepted. In a source that the machine has run with it only warns.
func (m *merger) refuseNew(at place, message string) {
	if m.owners && !m.accepted[at.File] {
		m.refuse(at, message)
	} else {
		m.warn(at, message)
	}
}

// problem refuses the value at the path of keys.
func (m *merger) problem(message string, keys ...string) { m.refuse(m.at(keys...), message) }

// lacks refuses the value at the path of keys because another one is missing.
func (m *merger) lacks(message string, keys ...string) {
	at := m.at(keys...)
	at.Incomplete = m.k3os[at.File]
	m.refuse(at, message)
}

var partitionName = compiled(`^/dev/((sd|vd|xvd)[a-z]+|(nvme[0-9]+n|mmcblk)[0-9]+p)[0-9]+$`)
