package config

import (
	"net/netip"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// checkWhole checks the keys of the merged tree against each other, whatever source they come from. Each value is
// valid by itself. A problem names the place of the key that its owner would change.
func (m *merger) checkWhole(c *Config) {
	m.checkRole(c)
	if m.owners {
		m.checkTokens(c)
	}
	m.checkNetworks(c.Cairn.Cluster, c.Cairn.ServerURL == "")
	m.checkVirtualIP(c.Cairn)
	m.checkUpgrades(c.Cairn)
	if c.Cairn.WiFiCountry != "" && len(c.Cairn.WiFi) == 0 {
		m.problem("has no effect without cairn.wifi", "cairn", "wifi_country")
	}
	if len(strings.Join(c.Cairn.KernelArgs, " ")) > 400 { // GRUB reads them from one sector
		m.problem("want at most 400 characters in all", "cairn", "kernel_args")
	}
	if zone, ok := c.Cairn.Labels[zoneLabel]; ok && c.Cairn.Cluster.Zone != "" && zone != c.Cairn.Cluster.Zone {
		m.problem("the label "+zoneLabel+" says another zone; want it once", "cairn", "cluster", "zone")
	}
	if c.Cairn.Cluster.Disabled("flannel") && c.Cairn.Cluster.Flannel != "" && c.Cairn.Cluster.Flannel != "none" {
		m.problem("flannel is among cairn.cluster.disable as well; want one of the two", "cairn", "cluster", "flannel")
	}
}

const zoneLabel = "topology.kubernetes.io/zone"

func (m *merger) checkRole(c *Config) {
	role := c.EffectiveRole()
	if role != RoleServer && c.Cairn.ServerURL == "" {
		m.problem("a machine of this role needs cairn.server_url as well, the https://HOST:6443 of a server", "cairn", "role")
	}
	if c.Cairn.ServerURL != "" && c.Cairn.Token == "" {
		m.problem("joining a server needs cairn.token as well; `cairnctl token show agent` prints it there", "cairn", "server_url")
	}
	if c.Cairn.AgentToken != "" && role != RoleServer {
		m.problem("want it on the first server only; a machine of the role "+role+" joins by cairn.token", "cairn", "agent_token")
	}
	if c.Cairn.AgentToken != "" && c.Cairn.AgentToken == c.Cairn.Token {
		m.problem("want another secret than cairn.token, which admits servers", "cairn", "agent_token")
	}
	if role != RoleServer && c.Cairn.Datastore.Endpoint != "" {
		m.problem("only servers talk to the datastore, and this machine is of the role "+role, "cairn", "datastore", "endpoint")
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
			m.problem("is inside of the pod network or the service network, got "+a.String(), "cairn", "cluster", "node_ip")
		}
	}
	if len(pods) == 0 || len(services) == 0 {
		return
	}
	place := []string{"cairn", "cluster", given}
	if !slices.EqualFunc(pods, services, func(a, b netip.Prefix) bool { return a.Addr().Is4() == b.Addr().Is4() }) {
		m.problem("want pod_cidr and service_cidr of the same address families in the same order; they are "+
			list(pods)+" and "+list(services), place...)
		return
	}
	for i := range pods {
		if pods[i].Overlaps(services[i]) {
			m.problem("want a pod network and a service network that do not overlap; they are "+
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
	networks := slices.Concat(c.Cluster.PodCIDRs(), c.Cluster.ServiceCIDRs())
	if c.ServerURL == "" {
		networks = slices.Concat(orDefault(c.Cluster.PodCIDRs(), DefaultPodCIDR), orDefault(c.Cluster.ServiceCIDRs(), DefaultServiceCIDR))
	}
	taken := slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(ip) })
	for _, i := range c.Network.Interfaces {
		taken = taken || i.Gateway == ip.String() || slices.ContainsFunc(prefixes(i.Addresses), func(p netip.Prefix) bool { return p.Addr() == ip })
	}
	if taken {
		m.problem("belongs to this machine, its gateway, pods or Services; want a free address of the servers' network", "cairn", "cluster", "virtual_ip")
	}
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

// problem adds a problem about the value at the path of keys, or if there is none about the mapping around it.
func (m *merger) problem(message string, keys ...string) {
	path, at := "", m.root
	var file string
	for _, key := range keys {
		path = join(path, key)
		if at != nil {
			at = get(at, key)
		}
		if at != nil && m.files[at] != "" {
			file = m.files[at]
		}
	}
	p := Problem{File: file, Path: path, Message: message}
	if at != nil {
		p.Line = line(at)
	}
	m.problems = append(m.problems, p)
}

// line returns the line of the first value in n. Lists from k3s_args have no line.
func line(n *yaml.Node) int {
	if n.Line == 0 && len(n.Content) > 0 {
		return n.Content[0].Line
	}
	return n.Line
}
