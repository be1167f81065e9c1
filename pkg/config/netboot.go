package config

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Netboot lets a node start new machines.
type Netboot struct {
	// Enabled answers machines that start from the network. They join only when somebody approves them. Example: true
	Enabled bool `yaml:"enabled,omitempty"`
	// DHCPRange makes the node the DHCP server of a network that has none: FIRST-LAST, of at most 1024 addresses, beside a fixed
	// address of the node. Default: the network's own server gives out addresses. Example: 10.0.0.100-10.0.0.199
	DHCPRange string `yaml:"dhcp_range,omitempty" check:"dhcpRange"`
}

// Range returns the ends of DHCPRange. They are invalid if there is none.
func (n Netboot) Range() (first, last netip.Addr) {
	a, b, _ := strings.Cut(n.DHCPRange, "-")
	first, _ = netip.ParseAddr(a)
	last, _ = netip.ParseAddr(b)
	return first, last
}

func dhcpRange(v string) string {
	a, last := Netboot{DHCPRange: v}.Range()
	for i := 1; a.Is4() && a != last && i < 1024; i++ {
		a = a.Next()
	}
	return unless(a.Is4() && a == last, "must be FIRST-LAST such as 10.0.0.100-10.0.0.199, of at most 1024 addresses")
}

// DHCPNetwork returns the fixed address beside which Netboot's range lies, and the gateway of its interface.
func (c Cairn) DHCPNetwork() (own netip.Prefix, gateway netip.Addr) {
	first, last := c.Netboot.Range()
	for _, i := range c.Network.Interfaces {
		for _, p := range prefixes(i.Addresses) {
			if p.Contains(first.Prev()) && p.Contains(last.Next()) { // neither the network's own address nor its broadcast
				gateway, _ = netip.ParseAddr(i.Gateway) // invalid if there is none
				return p, gateway
			}
		}
	}
	return own, gateway
}

func (m *merger) checkNetboot(c *Config) {
	switch own, _ := c.Cairn.DHCPNetwork(); {
	case c.Cairn.Netboot.Enabled && c.EffectiveRole() == RoleWitness:
		m.problem("a witness starts no machines; enable it on servers or agents", "cairn", "netboot", "enabled")
	case c.Cairn.Netboot.DHCPRange == "":
	case !c.Cairn.Netboot.Enabled:
		m.problem("has no effect without enabled: true", "cairn", "netboot", "dhcp_range")
	case !own.IsValid():
		m.problem("must be inside the network of a fixed address in cairn.network.interfaces, without that network's first and last address", "cairn", "netboot", "dhcp_range")
	}
}

// Inherited returns the settings that a replacement of c's machine takes over. They hold no secret.
func (c *Config) Inherited() *Config {
	own, cluster := c.Cairn, c.Cairn.Cluster
	interfaces := maps.Clone(own.Network.Interfaces)
	delete(interfaces, "wlan0") // the passphrase is a secret
	if cluster.NodeInterface == "wlan0" {
		cluster.NodeInterface = ""
	}
	cluster.NodeIP = slices.DeleteFunc(slices.Clone(cluster.NodeIP), func(ip string) bool { // one from DHCP belongs to the old card
		return !slices.ContainsFunc(slices.Collect(maps.Values(interfaces)), func(i Interface) bool {
			return slices.ContainsFunc(i.Addresses, func(a string) bool { return strings.HasPrefix(a, ip+"/") })
		})
	})
	return &Config{Cairn: Cairn{
		Labels: own.Labels, Taints: own.Taints, Netboot: own.Netboot, SerialConsole: own.SerialConsole, Encryption: own.Encryption,
		Network: Network{Interfaces: interfaces, Nameservers: own.Network.Nameservers, Search: own.Network.Search, Firewall: own.Network.Firewall},
		Cluster: Cluster{NodeIP: cluster.NodeIP, NodeInterface: cluster.NodeInterface, ExternalIP: cluster.ExternalIP, Zone: cluster.Zone},
	}}
}

// MoveToCard changes c for other hardware: if one interface is chosen by its MAC or driver, it becomes the card with mac. If several
// are, it removes the interfaces, and returns false.
func (c *Config) MoveToCard(mac string) bool {
	all := c.Cairn.Network.Interfaces
	chosen := slices.DeleteFunc(slices.Collect(maps.Keys(all)), func(name string) bool { return all[name].MAC+all[name].Driver == "" })
	if len(chosen) == 1 {
		i := all[chosen[0]]
		i.MAC, i.Driver = mac, ""
		all[chosen[0]] = i
	} else if len(chosen) > 1 {
		c.Cairn.Network.Interfaces, c.Cairn.Cluster.NodeInterface = nil, ""
	}
	return len(chosen) <= 1
}

// PassedOn returns what a new machine of a role inherits from the server that has c: all that belongs to the whole site. It gets
// no commands, and only the files that these keys name.
func (c *Config) PassedOn(role string) *Config {
	own := c.Cairn
	next := &Config{SSHAuthorizedKeys: c.SSHAuthorizedKeys, Cairn: Cairn{
		Sysctls: own.Sysctls, DNSNameservers: own.DNSNameservers, NTPServers: own.NTPServers, TimeZone: own.TimeZone,
		Environment: own.Environment, Upgrade: own.Upgrade, Registries: own.Registries, Network: Network{CACerts: own.Network.CACerts},
		SerialConsole: own.SerialConsole, Encryption: own.Encryption, Fleet: own.Fleet,
	}}
	if strings.HasPrefix(own.Password, "$") { // a hash
		next.Cairn.Password = own.Password
	}
	if role != RoleWitness {
		next.Cairn.Netboot.Enabled, next.Cairn.ShareImages = own.Netboot.Enabled, own.ShareImages
		next.Cairn.Cluster = Cluster{KubeletArgs: own.Cluster.KubeletArgs, KubeProxyArgs: own.Cluster.KubeProxyArgs}
	}
	if role == RoleServer {
		k := own.Cluster
		k.NodeIP, k.NodeInterface, k.ExternalIP, k.Zone, k.UniqueName = nil, "", nil, "", false
		next.Cairn.Cluster, next.Cairn.Datastore, next.Cairn.Backup = k, own.Datastore, own.Backup.passedOn()
	}
	keys, _ := next.Marshal() // without them it gets no files
	words := strings.FieldsFunc(string(keys), func(r rune) bool { return strings.ContainsRune(" \n=,[]{}'\"", r) })
	for _, f := range c.WriteFiles {
		if f.Path == K3sRegistries || strings.HasPrefix(f.Path, LocalCACerts) || slices.Contains(words, f.Path) {
			next.WriteFiles = append(next.WriteFiles, f)
		}
	}
	return next
}
